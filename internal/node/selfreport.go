package node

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
	"github.com/twmb/franz-go/pkg/kmsg"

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

// A selfReport serves reportop.Operation and reportop.EventsOperation.
type selfReport struct {
	settings func() *config.Config
	metrics  *metric.Registry
	events   *destructive.Recorder
	// A broker also has these, to reach the dedicated controllers.
	image           func() *image.Image
	dialControllers link.Dial
}

// serveClient serves a broker listener.
func (s selfReport) serveClient(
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
	if model.NodeID(req.Node) != s.settings().NodeID() {
		takes := min(req.CPUTime, reportop.MaxCPUTime)
		return relay[reportop.Response](ctx, s, req.Node, takes, reportop.Operation, req)
	}
	return s.serve(ctx, by, req)
}

// relay passes an operation on to a dedicated controller. takes is how long its work lasts.
func relay[Response any](
	ctx context.Context, s selfReport, node int32, takes time.Duration, name string, req any,
) (resp Response, err error) {
	var endpoints []image.Endpoint
	if c, ok := s.image().Controller(model.NodeID(node)); ok {
		endpoints = c.Endpoints
	}
	listener := s.settings().Controllers()
	at := slices.IndexFunc(endpoints, func(e image.Endpoint) bool { return e.Name == listener })
	if at < 0 {
		return resp, fmt.Errorf("no controller %d has registered the listener %s", node, listener)
	}
	ctx, cancel := context.WithTimeout(ctx, relayTimeout+takes)
	defer cancel()
	to := oneRequest{dial: s.dialControllers, addr: endpoints[at].Address()}
	return operation.Call[Response](ctx, to, name, req)
}

// oneRequest is requestOnce as a kmsg.Requestor.
type oneRequest struct {
	dial link.Dial
	addr string
}

func (o oneRequest) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return requestOnce(ctx, o.dial, o.addr, req)
}

// checkNode returns an error if a request for another node has reached this one.
func (s selfReport) checkNode(node int32) error {
	if own := s.settings().NodeID(); own != model.NodeID(node) {
		return fmt.Errorf("node %d has the address of node %d", own, node)
	}
	return nil
}

// serve responds to a request that has been authorized.
func (s selfReport) serve(ctx context.Context, _ operation.Caller, req reportop.Request) (reportop.Response, error) {
	if err := s.checkNode(req.Node); err != nil {
		return reportop.Response{}, err
	}
	var out bytes.Buffer
	var err error
	switch req.Item {
	case reportop.Settings:
		return reportop.Response{Settings: reportedSettings(s.settings())}, nil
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

func (s selfReport) writeMetrics(out *bytes.Buffer) error {
	families, incomplete := s.metrics.Gather()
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
