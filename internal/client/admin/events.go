package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/reportop"
)

// NodeEvent is an entry of one node's history of destructive events.
type NodeEvent struct {
	destructive.Entry
	Node int32
}

// MissingEventsError has an error for each node whose history could not be read, while that of another node could.
type MissingEventsError []error

func (e MissingEventsError) Error() string { return errors.Join(e...).Error() }

// Events returns the histories of all brokers and of the running dedicated controllers, oldest first. If only some
// nodes fail, it returns the entries of the others together with a MissingEventsError.
func (c *Client) Events(ctx context.Context) ([]NodeEvent, error) {
	s, err := c.DescribeNodes(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout/2) // a node may have stopped since DescribeNodes
	defer cancel()
	histories := make([][]destructive.Entry, len(s.Nodes))
	errs := make([]error, len(s.Nodes))
	var wg sync.WaitGroup
	for i, n := range s.Nodes {
		wg.Go(func() { histories[i], errs[i] = c.eventsOf(ctx, s, n) })
	}
	wg.Wait()

	var all []NodeEvent
	var missing MissingEventsError
	for i, n := range s.Nodes {
		for _, x := range histories[i] {
			all = append(all, NodeEvent{Entry: x, Node: n.ID})
		}
		if errs[i] != nil {
			missing = append(missing, fmt.Errorf("cannot read the events of %s: %w", n.Name(), errs[i]))
		}
	}
	slices.SortStableFunc(all, func(a, b NodeEvent) int { return destructive.Compare(a.Entry, b.Entry) })
	if len(missing) == 0 || len(missing) == len(s.Nodes) {
		return all, errors.Join(missing...)
	}
	return all, missing
}

func (c *Client) eventsOf(ctx context.Context, s *Cluster, n NodeState) (_ []destructive.Entry, err error) {
	read := func(to kmsg.Requestor) ([]destructive.Entry, error) {
		req := reportop.EventsRequest{Node: n.ID}
		resp, err := operation.Call[reportop.EventsResponse](ctx, to, reportop.EventsOperation, req)
		return resp.Entries, err
	}
	switch {
	case n.Silent():
		return nil, errors.New("it does not respond; `ottla cluster health` shows why")
	case n.Fenced: // the client does not know the address of a fenced broker
		direct, err := c.DirectClient(*s.Broker(n.ID))
		if err != nil {
			return nil, err
		}
		defer direct.Close()
		return read(direct.SeedBrokers()[0])
	case !n.controller:
		return read(c.cl.Broker(int(n.ID)))
	}
	// Try each broker, because a broker of Apache Kafka cannot pass the request on.
	err = errors.New("no live broker can pass the request on")
	for _, via := range s.Nodes {
		if via.controller || via.Fenced || via.Silent() {
			continue
		}
		var entries []destructive.Entry
		if entries, err = read(c.cl.Broker(int(via.ID))); !errors.Is(err, operation.ErrUnsupported) {
			return entries, err
		}
	}
	return nil, err
}
