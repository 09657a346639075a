// Package activity answers "who is doing this?". It counts a broker's traffic by user, client ID and address, keeps
// the requests that the broker has recently rejected, and logs rejected writes.
//
// A request only adds to the counters of its own connection's Meter. The Tracker collects all counters every ten
// seconds, when a connection closes or changes its identity, and for a Report.
//
// Clients choose their IDs, so every table has a fixed size, and long names are shortened. A full table forgets its
// lightest rows, and the Report then says that its figures are approximate. They are never too high.
//
// A command asks each broker for its Report with ottlatag.Activity, and adds the reports up with Merge.
//
// To run the main tests of this package:
//
//	go test ./internal/kafka/activity
//	go test ./internal/cli -run TestTop
package activity

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
)

// Ask is the value of ottlatag.Activity in a request. The value is required because another client might use the tag
// number for its own purpose.
const Ask = "clients"

// Client identifies the sender of a request.
type Client struct {
	User    string `json:"user,omitempty"` // the principal; empty before a login has succeeded
	ID      string `json:"client_id,omitempty"`
	Address string `json:"address,omitempty"` // without the port
}

// Rates is traffic per second, averaged over the last minute. The bytes include Kafka's headers, but not TLS records'.
type Rates struct {
	Requests float64 `json:"requests"`
	In       float64 `json:"in"`
	Out      float64 `json:"out"`
}

func (r *Rates) add(other Rates) {
	r.Requests += other.Requests
	r.In += other.In
	r.Out += other.Out
}

// Row is the traffic of a user, of an address, or of a user's client ID.
type Row struct {
	Client
	Rates
	// MoreAddresses means that the client ID was also used from other addresses than Address.
	MoreAddresses bool `json:"more_addresses,omitempty"`
}

// Problem is what was wrong with a request.
type Problem struct {
	API    string `json:"api,omitempty"`   // empty if the connection failed outside a request
	Reason string `json:"reason"`          // the name of Kafka's error code, or one of the constants below
	Topic  string `json:"topic,omitempty"` // empty if the error concerns no topic
	// Dropped means that the request was a write with acks=0, whose producer gets no error and does not retry.
	Dropped bool `json:"dropped,omitempty"`
}

// Request returns the name of the request for people, which points out a dropped write.
func (p Problem) Request() string {
	if p.Dropped {
		return p.API + " (acks=0)"
	}
	return p.API
}

// The reasons for which Kafka has no error code.
const (
	Throttled        = "THROTTLED"
	NotAuthenticated = "NOT_AUTHENTICATED"
	WrongProtocol    = "WRONG_PROTOCOL"
	TLSFailed        = "TLS_FAILED"
)

// Produce is the Problem.API of a write.
const Produce = "Produce"

// Rejection is a Problem that a client has had within the last ten minutes.
type Rejection struct {
	Client
	Problem
	Message string `json:"message,omitempty"` // the details of the latest error
	// Count is the number of errors since the client last went ten minutes without one. A request has an error for
	// each partition that fails.
	Count int64 `json:"count"`
	AgoMs int64 `json:"ago_ms"` // the time since the latest error, which does not depend on the reader's clock
}

// Report is the recent activity on one broker or, after Merge, on several. The rows cover applications, and the
// busiest come first.
type Report struct {
	// Applications and Nodes are the exact totals of the applications' traffic and of that between brokers.
	Applications Rates `json:"applications"`
	Nodes        Rates `json:"nodes"`

	Users      []Row       `json:"users,omitempty"`
	Clients    []Row       `json:"clients,omitempty"`
	Addresses  []Row       `json:"addresses,omitempty"`
	Rejections []Rejection `json:"rejections,omitempty"`

	// Approximate has the names of the lists that had too many rows: some rows are missing, and figures may be too low.
	Approximate []string `json:"approximate,omitempty"`
}

// The names in Report.Approximate.
const (
	OfUsers      = "users"
	OfClients    = "client IDs"
	OfAddresses  = "addresses"
	OfRejections = "rejections"
)

// Merge adds up the reports of several brokers.
func Merge(reports []Report) Report {
	var sum Report
	for _, r := range reports {
		sum.Applications.add(r.Applications)
		sum.Nodes.add(r.Nodes)
		sum.Users = append(sum.Users, r.Users...)
		sum.Clients = append(sum.Clients, r.Clients...)
		sum.Addresses = append(sum.Addresses, r.Addresses...)
		sum.Rejections = append(sum.Rejections, r.Rejections...)
		sum.Approximate = append(sum.Approximate, r.Approximate...)
	}
	sum.Users = mergeRows(sum.Users, byUser, sum.Applications)
	sum.Clients = mergeRows(sum.Clients, byClient, sum.Applications)
	sum.Addresses = mergeRows(sum.Addresses, byAddress, sum.Applications)
	sum.Rejections = mergeRejections(sum.Rejections)
	slices.Sort(sum.Approximate)
	sum.Approximate = slices.Compact(sum.Approximate)
	return sum
}

// byUser, byClient and byAddress return the key of a client in each table. A client ID counts separately for each
// user, as for quotas, because many applications keep their library's default ID.
func byUser(c Client) Client    { return Client{User: c.User} }
func byClient(c Client) Client  { return Client{User: c.User, ID: c.ID} }
func byAddress(c Client) Client { return Client{Address: c.Address} }

// mergeRows adds up the rows that have the same key, and sorts them by their share of the total. The share is that of
// the requests or that of the bytes, whichever is larger, so a client that floods a broker with small requests is as
// prominent as one that fills its network.
func mergeRows(rows []Row, key func(Client) Client, total Rates) (merged []Row) {
	index := make(map[Client]int)
	for _, r := range rows {
		at, ok := index[key(r.Client)]
		if !ok {
			index[key(r.Client)] = len(merged)
			merged = append(merged, r)
			continue
		}
		m := &merged[at]
		m.add(r.Rates)
		m.MoreAddresses = m.MoreAddresses || r.MoreAddresses || m.Address != r.Address
	}
	const tiny = 1e-9 // avoids a division by zero
	share := func(r Row) float64 {
		return max(r.Requests/(total.Requests+tiny), (r.In+r.Out)/(total.In+total.Out+tiny))
	}
	slices.SortFunc(merged, func(a, b Row) int {
		if order := cmp.Compare(share(b), share(a)); order != 0 {
			return order
		}
		return a.compare(b.Client)
	})
	return merged
}

func (c Client) compare(other Client) int {
	return cmp.Or(cmp.Compare(c.User, other.User), cmp.Compare(c.ID, other.ID), cmp.Compare(c.Address, other.Address))
}

// mergeRejections adds up the rejections of the same client and problem. The most frequent come first, but the clients
// take turns.
func mergeRejections(all []Rejection) (merged []Rejection) {
	index := make(map[rejectionKey]int)
	for _, r := range all {
		at, ok := index[r.key()]
		if !ok {
			index[r.key()] = len(merged)
			merged = append(merged, r)
			continue
		}
		m := &merged[at]
		m.Count += r.Count
		if r.AgoMs < m.AgoMs {
			m.AgoMs = r.AgoMs
			m.Message = r.Message
		}
	}
	slices.SortFunc(merged, func(a, b Rejection) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), a.compare(b.Client), cmp.Compare(a.Topic, b.Topic),
			cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.API, b.API))
	})
	return takeTurns(merged, Rejection.key)
}

func (r Rejection) key() rejectionKey { return rejectionKey{r.Client, r.Problem} }

// maxText is the number of bytes that are kept of a name or a message. Every valid topic name fits.
const maxText = 256

// shorten returns a copy of text with at most maxText bytes. A checksum keeps long names with the same start apart.
func shorten(text string) string {
	if len(text) <= maxText {
		return strings.Clone(text)
	}
	suffix := fmt.Sprintf("…%08x", crc32.ChecksumIEEE([]byte(text)))
	return strings.ToValidUTF8(text[:maxText-len(suffix)], "") + suffix
}
