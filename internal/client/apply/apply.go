// Package apply makes a cluster match the resources of files, and exports a cluster's resources. It works with Ottla
// and Apache Kafka, with any registry that has Confluent's REST interface, and with Kafka Connect.
//
// Package manifest reads the files, and package plan computes the changes. This package has the effects:
//
//	Prepare   reads the cluster, makes the plan, and has the servers validate it
//	Execute   runs the plan phase by phase, and waits until every broker shows each phase
//	Export    reads the cluster into a set that can be written
//
// It keeps no state between runs, so a run that is interrupted or partly fails is finished by the next one. Reading
// never takes an error for absence: a resource that the client may not describe is an error.
//
// A Cluster is not safe for concurrent use.
package apply

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/retry"
)

// SQL manages materialized views and declared tables.
type SQL interface {
	// List also returns the topics of each persistent INSERT query, which files cannot describe.
	List(ctx context.Context) (views []manifest.View, inserts map[string][]string, err error)
	// Conditions returns those of the materialized views, by name.
	Conditions(ctx context.Context) (map[string]Condition, error)
	// Check plans the statement of a view without running it.
	Check(ctx context.Context, view manifest.View) error
	Create(ctx context.Context, view manifest.View) error
	Drop(ctx context.Context, view manifest.View) error
}

// A Cluster is the target of a plan. Its services are nil in the core build.
type Cluster struct {
	Client *kgo.Client
	// Timeout limits each request.
	Timeout time.Duration
	// StallTimeout limits how long a step may make no progress, as while a broker lags or a quota throttles it.
	StallTimeout time.Duration

	// Principal and Login are those of plan.Access.
	Principal string
	Login     plan.Credential
	// ConnectAs returns a client of the same listener with another login. It is nil if the listener has no SASL.
	ConnectAs func(sasl.Mechanism) (*kgo.Client, error)

	Registry restclient.Call
	Connect  restclient.Call
	SQL      SQL

	// Progress reports how many changes have been attempted. It may be nil.
	Progress func(done, total int)

	// definitions has the property types of each Connect plugin that was requested; nil if the worker has none.
	definitions map[string]map[string]string
}

var errCoreBuild = errors.New(
	"this binary was built without Connect, the schema registry and SQL (-tags core); use the full build")

func (c *Cluster) admin() *admin.Client {
	return admin.New(c.Client, admin.Options{Timeout: c.Timeout})
}

// anyBroker is the ID with which the client chooses the broker.
const anyBroker = -1

// via returns the way to a broker, with the timeout for each request. Package admin must not retry, because
// sendBatch repeats only the changes that have failed.
func (c *Cluster) via(broker int32) kmsg.Requestor {
	return admin.Once(admin.Timed(requestor(c.Client, broker), c.Timeout))
}

func requestor(client *kgo.Client, broker int32) kmsg.Requestor {
	if broker == anyBroker {
		return client
	}
	return client.Broker(int(broker))
}

const (
	firstPause = 10 * time.Millisecond
	maxPause   = 500 * time.Millisecond
)

// poll calls done until it returns true, the limit has passed, or ctx ends.
func poll(ctx context.Context, limit time.Duration, done func() bool) {
	retry.Doubling(firstPause, maxPause).Within(limit).Until(ctx, done)
}

// retry repeats a read while it fails with a retriable code, as for a topic that another client has just deleted,
// or while another broker can take over.
func (r *reader) retry(ctx context.Context, read func() error) (err error) {
	poll(ctx, r.Timeout, func() bool {
		err = read()
		moved := r.broker == anyBroker && (errclass.BrokerDown(err) || errclass.Unlisted(err))
		return !errclass.Retriable(err) && !moved
	})
	return err
}

func isDenied(err error) bool {
	return errclass.Denied(err) || restclient.Status(err) == http.StatusForbidden
}

// unlessNotFound returns nil for a response with the status 404, with which a result is the zero value.
func unlessNotFound(err error) error {
	if restclient.IsNotFound(err) {
		return nil
	}
	return err
}
