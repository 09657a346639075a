package cli

import (
	"time"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/activity"
	"ottla.dev/ottla/internal/text/human"
)

// topClientRows is the number of users, client IDs and addresses that top lists without --clients.
const topClientRows = 10

// topTraffic is the total of the applications, or of the traffic between brokers.
type topTraffic struct {
	Of       string          `json:"traffic"`
	Requests output.Rate     `json:"requests_per_s"`
	In       output.ByteRate `json:"in_per_s"`
	Out      output.ByteRate `json:"out_per_s"`
	// A script that reads only stdout learns from these two that the tables are incomplete.
	Missing     []int32  `json:"missing_brokers,omitempty" show:"-"`
	Approximate []string `json:"approximate,omitempty" show:"-"`
}

type topUser struct {
	User     string          `json:"user"`
	Requests output.Rate     `json:"requests_per_s"`
	In       output.ByteRate `json:"in_per_s"`
	Out      output.ByteRate `json:"out_per_s"`
}

type topClient struct {
	ID       string          `json:"client_id"`
	User     string          `json:"user"`
	Address  string          `json:"address"`
	More     human.Bool      `json:"more_addresses"`
	Requests output.Rate     `json:"requests_per_s"`
	In       output.ByteRate `json:"in_per_s"`
	Out      output.ByteRate `json:"out_per_s"`
}

type topAddress struct {
	Address  string          `json:"address"`
	Requests output.Rate     `json:"requests_per_s"`
	In       output.ByteRate `json:"in_per_s"`
	Out      output.ByteRate `json:"out_per_s"`
}

type topRejection struct {
	ID      string          `json:"client_id" head:"rejected_client"`
	Reason  string          `json:"reason"`
	Topic   string          `json:"topic"`
	Count   int64           `json:"count"`
	User    string          `json:"user"`
	Address string          `json:"address"`
	Request string          `json:"request"`
	Last    human.Timestamp `json:"last"`
	Message string          `json:"message"`
}

// addClients fills the view's tables of clients, with at most limit users, client IDs and addresses. a is nil if no
// broker could be asked.
func (v *topView) addClients(a *admin.ClientActivity, at time.Time, limit int) {
	if a == nil || len(a.Counted) == 0 {
		return
	}
	var missing []int32
	for _, m := range a.Missing {
		missing = append(missing, m.IDs...)
	}
	total := func(of string, r activity.Rates, approximate []string) topTraffic {
		return topTraffic{
			of, output.Rate(r.Requests), output.ByteRate(r.In), output.ByteRate(r.Out), missing, approximate,
		}
	}
	v.Traffic = []topTraffic{
		total("applications", a.Applications, a.Approximate),
		total("between brokers", a.Nodes, nil),
	}
	for _, r := range firstRows(a.Users, limit) {
		v.Users = append(v.Users,
			topUser{r.User, output.Rate(r.Requests), output.ByteRate(r.In), output.ByteRate(r.Out)})
	}
	for _, r := range firstRows(a.Clients, limit) {
		v.Clients = append(v.Clients, topClient{
			ID: r.ID, User: r.User, Address: r.Address, More: human.Bool(r.MoreAddresses),
			Requests: output.Rate(r.Requests), In: output.ByteRate(r.In), Out: output.ByteRate(r.Out),
		})
	}
	for _, r := range firstRows(a.Addresses, limit) {
		v.Addresses = append(v.Addresses,
			topAddress{r.Address, output.Rate(r.Requests), output.ByteRate(r.In), output.ByteRate(r.Out)})
	}
	for _, r := range a.Rejections {
		v.Rejected = append(v.Rejected, topRejection{
			ID: r.ID, Reason: r.Reason, Topic: r.Topic, Count: r.Count, User: r.User, Address: r.Address,
			Request: r.Request(), Last: human.Timestamp(at.UnixMilli() - r.AgoMs), Message: r.Message,
		})
	}
}

func firstRows[T any](rows []T, n int) []T { return rows[:min(len(rows), n)] }

// fitClients trims the tables of clients to a number of lines, and returns the lines that they take. The tables get
// their rows in turn, the most useful table first, so a small screen leaves out whole tables.
func (v *topView) fitClients(lines int) (used int) {
	have := []int{len(v.Rejected), len(v.Clients), len(v.Users), len(v.Addresses), len(v.Traffic)}
	kept := make([]int, len(have))
	const firstTurn = 3 // a table with fewer rows is hardly worth its header
	for turn, grown := firstTurn, true; grown; turn = 1 {
		grown = false
		for i := range have {
			header := 0
			if kept[i] == 0 {
				header = aroundTable
			}
			if rows := min(turn, have[i]-kept[i], lines-used-header); rows > 0 {
				kept[i] += rows
				used += header + rows
				grown = true
			}
		}
	}
	v.Rejected = v.Rejected[:kept[0]]
	v.Clients = v.Clients[:kept[1]]
	v.Users = v.Users[:kept[2]]
	v.Addresses = v.Addresses[:kept[3]]
	v.Traffic = v.Traffic[:kept[4]]
	return used
}
