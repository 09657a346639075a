// Package selfreport serves what `ottla bug-report` and `ottla cluster events` ask of one node: its version, settings,
// metrics, profiles and destructive events. Clients cannot reach a dedicated controller, so a broker passes requests
// on.
//
// To run the main tests of this package:
//
//	go test ./internal/node -run TestEvents
//	go test ./internal/test/commands -run BugReport
package selfreport

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"runtime/pprof"
	"slices"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/reportop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/build"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/retry"
)

// relayTimeout is how long a dedicated controller may take to respond, in addition to the time of a CPU profile.
const relayTimeout = 10 * time.Second

// A Service serves reportop.Operation and reportop.EventsOperation.
type Service struct {
	Settings func() *config.Config
	Metrics  *metric.Registry
	Events   *destructive.Recorder
	// A broker also has these, to reach the dedicated controllers.
	Image           func() *image.Image
	DialControllers link.Dial
}

// RegisterOnBroker adds the operations of a broker listener.
func (s Service) RegisterOnBroker(table *operation.Table) {
	operation.Handle(table, reportop.Operation, operation.CheckedByHandler, s.serveClient)
	operation.Handle(table, reportop.EventsOperation, acl.Describe, s.serveEvents)
}

// RegisterOnController adds the operations of a controller listener, which only other nodes call.
func (s Service) RegisterOnController(table *operation.Table) {
	operation.Handle(table, reportop.Operation, acl.ClusterAction, s.serve)
	operation.Handle(table, reportop.EventsOperation, acl.ClusterAction, s.serveOwnEvents)
}

// serveClient serves a broker listener.
func (s Service) serveClient(
	ctx context.Context, by operation.Caller, req reportop.Request,
) (reportop.Response, error) {
	right := acl.Alter // a profile costs CPU time, and shows what the node is doing for all users
	switch req.Item {
	case reportop.Version, reportop.Metrics:
		right = acl.Describe
	case reportop.Settings:
		right = acl.DescribeConfigs
	default:
	}
	if !by.May(right, acl.Cluster, acl.ClusterName) {
		return reportop.Response{}, operation.Errorf(kerr.ClusterAuthorizationFailed,
			"the request requires the right %v on the cluster", right)
	}
	if model.NodeID(req.Node) != s.Settings().NodeID() {
		takes := min(req.CPUTime, reportop.MaxCPUTime)
		return relay[reportop.Response](ctx, s, req.Node, takes, reportop.Operation, req)
	}
	return s.serve(ctx, by, req)
}

// relay passes an operation on to a dedicated controller. takes is how long its work lasts.
func relay[Response any](
	ctx context.Context, s Service, node int32, takes time.Duration, name string, req any,
) (resp Response, err error) {
	listener := s.Settings().Controllers()
	var endpoint image.Endpoint
	c, ok := s.Image().Controller(model.NodeID(node))
	if ok {
		endpoint, ok = c.Endpoint(listener)
	}
	if !ok {
		return resp, fmt.Errorf("no controller %d has registered the listener %s", node, listener)
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout+takes)
	defer cancel()
	to := link.Peer{Dial: s.DialControllers, Addr: endpoint.Address()}
	return operation.Call[Response](ctx, to, name, req)
}

// checkNode returns an error if a request for another node has reached this one.
func (s Service) checkNode(node int32) error {
	if own := s.Settings().NodeID(); own != model.NodeID(node) {
		return fmt.Errorf("node %d has the address of node %d", own, node)
	}
	return nil
}

// serve responds to a request that has been authorized.
func (s Service) serve(ctx context.Context, _ operation.Caller, req reportop.Request) (reportop.Response, error) {
	if err := s.checkNode(req.Node); err != nil {
		return reportop.Response{}, err
	}
	var out bytes.Buffer
	var err error
	switch req.Item {
	case reportop.Settings:
		return reportop.Response{Settings: reportedSettings(s.Settings())}, nil
	case reportop.Version:
		version, commit := build.Current()
		fmt.Fprintf(&out, "ottla %s (%s %s/%s)\ncommit=%s\ncpus=%d\n",
			version, runtime.Version(), runtime.GOOS, runtime.GOARCH, commit, runtime.GOMAXPROCS(0))
	case reportop.Metrics:
		err = s.writeMetrics(&out)
	case reportop.Goroutines, reportop.Heap:
		err = pprof.Lookup(string(req.Item)).WriteTo(&out, 0)
	case reportop.CPU:
		err = profileCPU(ctx, &out, min(req.CPUTime, reportop.MaxCPUTime))
	default:
		err = operation.Errorf(kerr.UnsupportedVersion, "the node does not report %.100q", req.Item)
	}
	return reportop.Response{Data: out.Bytes()}, err
}

func reportedSettings(s *config.Config) (all []reportop.Setting) {
	for _, e := range s.BrokerEntries() {
		setting := reportop.Setting{Name: e.Name, Source: e.Source, Sensitive: e.Sensitive}
		if !e.Sensitive {
			setting.Value = e.Value
		}
		all = append(all, setting)
	}
	return all
}

func (s Service) writeMetrics(out *bytes.Buffer) error {
	families, incomplete := s.Metrics.Gather()
	if incomplete != nil {
		fmt.Fprintf(out, "# Some metrics are missing: %q\n", incomplete.Error())
	}
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(out, family); err != nil {
			return err
		}
	}
	return nil
}

// profileCPU fails while the process records another CPU profile.
func profileCPU(ctx context.Context, out *bytes.Buffer, length time.Duration) error {
	if err := pprof.StartCPUProfile(out); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	return retry.Sleep(ctx, length)
}

// serveEvents serves reportop.EventsOperation on a broker listener.
func (s Service) serveEvents(
	ctx context.Context, by operation.Caller, req reportop.EventsRequest,
) (resp reportop.EventsResponse, err error) {
	if model.NodeID(req.Node) == s.Settings().NodeID() {
		resp.Entries = s.Events.Entries()
	} else {
		resp, err = relay[reportop.EventsResponse](ctx, s, req.Node, 0, reportop.EventsOperation, req)
	}
	resp.Entries = slices.DeleteFunc(resp.Entries, func(x destructive.Entry) bool {
		ofCluster := x.Topic == "" || x.Topic == model.MetadataTopic
		return !ofCluster && !by.MaySee(acl.Describe, acl.Topic, x.Topic)
	})
	return resp, err
}

// serveOwnEvents serves reportop.EventsOperation on a controller listener, for a broker that passes the request on.
func (s Service) serveOwnEvents(
	_ context.Context, _ operation.Caller, req reportop.EventsRequest,
) (reportop.EventsResponse, error) {
	if err := s.checkNode(req.Node); err != nil {
		return reportop.EventsResponse{}, err
	}
	return reportop.EventsResponse{Entries: s.Events.Entries()}, nil
}
