package restproxy

import (
	"errors"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/restproxy/consumer"
)

// Confluent's error codes for consumers.
const (
	codeUnknownInstance = 40403
	codeConsumerFormat  = 40601
	codeUndecodable     = 40801
	codeInstanceExists  = 40902
	codeIllegalState    = 40903
	codeConsumerOption  = 42204
)

// serveConsumers adds the table of instances, with its routes and metrics.
func (p *Proxy) serveConsumers() {
	p.instances = &instanceTable{
		cfg:       &p.cfg,
		instances: map[instanceKey]*instance{},
		owned:     map[string]int{},
		consumed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "ottla_rest_consumed_records_total",
			Help: "Number of records that the REST proxy has sent to consumers.",
		}),
	}
	count := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "ottla_rest_consumers",
		Help: "Number of consumer instances in the REST proxy.",
	}, func() float64 { return float64(p.instances.size()) })
	p.metrics.collectors = append(p.metrics.collectors, count, p.instances.consumed)

	p.handle("POST /consumers/{group}", p.createInstance)
	p.handleInstance("DELETE", "", (*instance).remove)
	p.handleInstance("POST", "/subscription", (*instance).postSubscription)
	p.handleInstance("GET", "/subscription", (*instance).getSubscription)
	p.handleInstance("DELETE", "/subscription", (*instance).deleteSubscription)
	p.handleInstance("POST", "/assignments", (*instance).postAssignments)
	p.handleInstance("GET", "/assignments", (*instance).getAssignments)
	p.handleInstance("POST", "/positions", (*instance).postPositions)
	p.handleInstance("POST", "/positions/beginning", seekToEdge(fetch.Earliest))
	p.handleInstance("POST", "/positions/end", seekToEdge(fetch.Latest))
	p.handleInstance("POST", "/offsets", (*instance).postOffsets)
	p.handleInstance("GET", "/offsets", (*instance).getOffsets)
	p.handleRoute("GET", "/records", instanceRoute{handler: (*instance).getRecords, isPoll: true})
}

// An instanceRoute serves a path below an instance's base_uri.
type instanceRoute struct {
	handler func(*instance, *exchange) error
	isPoll  bool // the request confirms the response to the poll before it
}

// handleInstance adds a route that is no poll.
func (p *Proxy) handleInstance(method, path string, handler func(*instance, *exchange) error) {
	p.handleRoute(method, path, instanceRoute{handler: handler})
}

func (p *Proxy) handleRoute(method, path string, route instanceRoute) {
	p.handle(method+" /consumers/{group}/instances/{instance}"+path, func(x *exchange) error {
		key := instanceKey{owner: x.caller.Identity, group: x.r.PathValue("group"), name: x.r.PathValue("instance")}
		in, err := p.instances.acquire(key)
		if err != nil {
			return err
		}
		defer p.instances.release(in)
		return p.consumerError(in.serve(x, route))
	})
}

// consumerError adds the code to the errors that only consumers have, and returns any other error, or nil, unchanged.
func (p *Proxy) consumerError(err error) error {
	switch {
	case errors.Is(err, consumer.ErrClosed):
		return p.instances.notFound()
	case errors.Is(err, consumer.ErrNoTopic):
		return errorf(codeUnknownTopic, "%v", err)
	case errors.Is(err, consumer.ErrNoPartition), errors.Is(err, consumer.ErrNotAssigned) && p.cfg.Dialect == Strimzi:
		return errorf(codeUnknownPartition, "%v", err)
	case errclass.Is(
		err, consumer.ErrMixed, consumer.ErrNotAssigned, consumer.ErrNoSubscription, consumer.ErrNoPosition,
		kerr.UnknownMemberID, kerr.InconsistentGroupProtocol,
	):
		return errorf(codeIllegalState, "Illegal state: %v", err)
	case errclass.LostMembership(err):
		return errorf(codeUnavailable, "%v", err)
	case errors.Is(err, kerr.OffsetMetadataTooLarge):
		return errorf(codeRejected, "%v", err)
	}
	return err
}

func (in *instance) remove(x *exchange) error {
	if !in.reclaimed.Load() {
		in.Confirm()
	}
	x.proxy.instances.removeIf(in, func() bool { return true })
	return x.noContent(nil)
}

// noContent responds with 204, unless the operation has failed.
func (x *exchange) noContent(failure error) error {
	if failure != nil {
		return failure
	}
	return x.respond(http.StatusNoContent, nil)
}
