package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/activity"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/text/human"
)

// Why a broker has no activity.Report.
var (
	errCountsNoClients = errors.New("a broker of Apache Kafka does not count clients")
	errFenced          = errors.New("fenced")
)

// ClientActivity is the recent activity of clients, added up over the brokers that have reported it.
type ClientActivity struct {
	activity.Report
	Counted []int32 // the brokers that have reported
	Missing []MissingBrokers
}

// MissingBrokers are brokers that have not reported their clients, for the same cause.
type MissingBrokers struct {
	IDs   []int32
	Cause string
}

// Caveats returns a sentence for each way in which the figures are incomplete.
func (a *ClientActivity) Caveats() (caveats []string) {
	for _, m := range a.Missing {
		which := "broker " + human.IDs(m.IDs) + " is"
		if len(m.IDs) > 1 {
			which = "brokers " + human.IDs(m.IDs) + " are"
		}
		caveats = append(caveats, fmt.Sprintf("%s missing from the figures of clients: %s", which, m.Cause))
	}
	if len(a.Approximate) > 0 {
		caveats = append(caveats, fmt.Sprintf(
			"the figures of %s are approximate: there are too many to keep, so light ones are left out, "+
				"and the figures may be too low", strings.Join(a.Approximate, ", ")))
	}
	return caveats
}

// InspectClients asks every broker for the activity of its clients, which needs Describe on the cluster. It returns
// within the client's timeout even if some brokers hang.
func (c *Client) InspectClients(ctx context.Context) (*ClientActivity, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	brokers, err := c.hedgedBrokers(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel = context.WithTimeout(ctx, c.timeout/ProbeShare)
	defer cancel()
	reports := make([]activity.Report, len(brokers))
	errs := make([]error, len(brokers))
	var wg sync.WaitGroup
	for i, b := range brokers {
		if b.State != "live" {
			errs[i] = errFenced
			continue
		}
		wg.Go(func() { reports[i], errs[i] = requestActivity(ctx, c.cl.Broker(int(b.ID))) })
	}
	wg.Wait()
	a := &ClientActivity{Report: activity.Merge(reports)}
	for i, b := range brokers {
		if errors.Is(errs[i], kerr.ClusterAuthorizationFailed) {
			return nil, fmt.Errorf("listing clients needs Describe on the cluster: %w", errs[i])
		}
		a.addBroker(b.ID, errs[i])
	}
	return a, nil
}

// addBroker lists a broker as counted, or as missing because of err.
func (a *ClientActivity) addBroker(id int32, err error) {
	if err == nil {
		a.Counted = append(a.Counted, id)
		return
	}
	cause := err.Error()
	if errors.Is(err, context.DeadlineExceeded) {
		cause = "no response in time"
	}
	for i, m := range a.Missing {
		if m.Cause == cause {
			a.Missing[i].IDs = append(m.IDs, id)
			return
		}
	}
	a.Missing = append(a.Missing, MissingBrokers{[]int32{id}, cause})
}

func requestActivity(ctx context.Context, broker kmsg.Requestor) (activity.Report, error) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{} // no partitions
	req.UnknownTags.Set(ottlatag.Activity, []byte(activity.Ask))
	resp, err := req.RequestWith(ctx, broker)
	if err != nil {
		return activity.Report{}, err
	}
	var report activity.Report
	err = decodeTag(&resp.UnknownTags, ottlatag.Activity, &report, errCountsNoClients)
	if err = cmp.Or(kerr.ErrorForCode(resp.ErrorCode), err); err != nil {
		return activity.Report{}, err
	}
	return report, nil
}
