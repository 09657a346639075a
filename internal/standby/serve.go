package standby

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/forward"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/standby/copier"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file registers the operations behind the `ottla standby` commands, and routes them. A command may reach any
// broker, but only one broker, the coordinator, may change a standby. So handle forwards each request to that broker,
// which applies all committed metadata before it serves the request. Otherwise it could plan with a standby that an
// earlier request has already changed. The file also has the handlers of Verify and Delete.

const (
	// operationTimeout bounds an operation at the coordinator, and forwardTimeout at the broker that has accepted it.
	operationTimeout = 24 * time.Second
	forwardTimeout   = operationTimeout + time.Second
	// describeTimeout replaces operationTimeout for a status, whose client waits only for its own timeout.
	describeTimeout = 10 * time.Second
	// busyTime is how much of its time an operation that reads the source may spend waiting for a busy broker's
	// metadata.
	busyTime = 5 * time.Second
)

func (s *Service) handleOperations() {
	table := s.cfg.Node.Operations()
	// These operations concern the broker that receives them, and are not forwarded.
	operation.Handle(table, pollOperation, acl.ClusterAction, s.servePoll)
	operation.Handle(table, standbyop.Verify, acl.Describe, s.verify)
	operation.Handle(table, standbyop.Lost, operation.CheckedByHandler, s.serveLost)
	copier.ServeDigests(table, s.broker)
	handle(s, standbyop.Describe, acl.Describe, s.describe)
	handle(s, standbyop.Create, acl.Alter, s.create)
	handle(s, standbyop.Login, acl.Alter, s.login)
	handle(s, standbyop.Promote, acl.Alter, s.promote)
	handle(s, standbyop.DiscardFailover, acl.Alter, s.discard)
	handle(s, standbyop.DescribeOwnership, acl.Alter, s.ownership)
	handle(s, standbyop.ApplyErasures, acl.Alter, s.applyErasures)
	handle(s, standbyop.Resync, acl.Alter, s.resync)
	handle(s, standbyop.Purge, acl.Alter, s.purge)
	handle(s, standbyop.Delete, acl.Alter, s.delete)
}

// handle registers an operation that any broker accepts, and forwards to the coordinator.
func handle[Request, Response any](
	s *Service, name string, right acl.Operation, serve func(context.Context, Request) (Response, error),
) {
	route := forward.Route{Table: s.cfg.Node.Operations(), Peer: s.peer, Timeout: forwardTimeout, Work: "standbys"}
	target := func(Request) model.NodeID { return forward.Coordinator(s.broker.Image()) }
	timeout := operationTimeout
	if name == standbyop.Describe {
		timeout = describeTimeout
	}
	readsSource := name == standbyop.Create || name == standbyop.Login || name == standbyop.Resync
	forward.Handle(route, name, right, target, func(ctx context.Context, req Request) (resp Response, err error) {
		if !s.begin() {
			return resp, s.stopping()
		}
		defer s.running.Done()
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		// Closing the service cancels the operation too, because Close waits for it.
		defer context.AfterFunc(s.ctx, cancel)()

		// Count the partitions that this broker changes meanwhile. That distinguishes a busy broker from a stuck broker
		// (timeout.go).
		before := s.broker.PartitionChanges()
		began := time.Now()
		err = s.catchUp(ctx)
		wasBusy := time.Since(began) > busyTime && s.broker.PartitionChanges() > before
		// With little time left, the operation would blame the source for its timeout. Have the client start again
		// instead.
		if err == nil && wasBusy && readsSource {
			err = clusterTimeoutError("the metadata")
		}
		if err == nil {
			resp, err = serve(ctx, req)
		}
		return resp, s.forClient(name, s.broker.PartitionChanges()-before, err)
	})
}

// catchUp waits for all committed metadata, and fails unless this broker is then the coordinator.
func (s *Service) catchUp(ctx context.Context) error {
	if err := s.awaitMetadata(ctx); err != nil {
		return err
	}
	if !s.coordinates() {
		return operation.Errorf(kerr.NotCoordinator, "broker %d no longer coordinates standbys", s.broker.NodeID())
	}
	return nil
}

// isTransient reports whether an error is likely to end by itself, as when a leader moves, or a dead broker has yet to
// be fenced.
func isTransient(err error) bool {
	return errclass.Retriable(err) || errclass.Unreachable(err) ||
		errclass.Is(err, broker.ErrPeer, errNoResponse, context.DeadlineExceeded)
}

// withTransientCode gives a transient error a retriable error code, so that the client tries again. Use it only after
// the source has responded: before that, a wrong address causes the same errors.
func withTransientCode(err error) error {
	isTimeout := isClusterTimeout(err) || errors.Is(err, context.DeadlineExceeded) // forClient handles timeouts
	if isTransient(err) && !errclass.HasCode(err) && !isTimeout {
		return operation.Errorf(kerr.NetworkException, "%v", err)
	}
	return err
}

func (s *Service) stopping() error {
	return operation.Errorf(kerr.CoordinatorNotAvailable, "broker %d is stopping", s.broker.NodeID())
}

func invalidf(format string, args ...any) error {
	return operation.Errorf(kerr.InvalidRequest, format, args...)
}

func brokerProblem(id model.NodeID, err error) string {
	if errors.Is(err, operation.ErrUnsupported) {
		return fmt.Sprintf("broker %d does not run standbys: it is Apache Kafka, embedded in a program, "+
			"or still starting", id)
	}
	return fmt.Sprintf("broker %d does not respond: %v", id, err)
}

// find returns the coordinator and the definition of a standby.
func (s *Service) find(name string) (*coordinator, mirror.Standby, error) {
	def, found := mirror.Find(s.broker.Image(), name)
	if !found {
		return nil, def, operation.Errorf(kerr.ResourceNotFound, "there is no standby %.100q", name)
	}
	return s.coordinatorOf(name), def, nil
}

// peer returns the connection on which a request is forwarded to the coordinator.
func (s *Service) peer(id model.NodeID) kmsg.Requestor {
	if id == s.broker.NodeID() {
		return s.broker.Peer(id)
	}
	return ownConnection{s: s, broker: id}
}

// ownConnection sends each request on a new connection. On the connection that the brokers share, an operation that
// waits for the source would delay all later operations, including a failover.
type ownConnection struct {
	s      *Service
	broker model.NodeID
}

// Request implements kmsg.Requestor.
func (c ownConnection) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	local, err := kgo.NewClient(append(c.s.localOptions(), kgo.RequestTimeoutOverhead(forwardTimeout))...)
	if err != nil {
		return nil, err
	}
	defer local.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer startTask(ctx, func(ctx context.Context) {
		defer cancel()
		// Cancel the request when another broker becomes the coordinator. A broker that has lost power closes no
		// connection, so the request would wait for its whole timeout.
		isReplaced := func() bool { return forward.Coordinator(c.s.broker.Image()) != c.broker }
		retry.Every(superviseInterval).Until(ctx, isReplaced)
	}).stop()
	resp, err := local.Broker(int(c.broker)).Request(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", broker.ErrPeer, err)
	}
	return resp, nil
}

// verify is the handler of standbyop.Verify. It runs on the partition's leader.
func (s *Service) verify(
	ctx context.Context, caller operation.Caller, req standbyop.VerifyRequest,
) (none standbyop.Verification, _ error) {
	// The operation table has checked only Describe on the cluster, but a verification reads the topic's records.
	if !caller.May(acl.Read, acl.Topic, req.Topic) {
		return none, operation.Errorf(kerr.TopicAuthorizationFailed,
			"verifying requires the right Read on the topic")
	}
	if _, _, err := s.find(req.Name); err != nil {
		return none, err
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	current, err := s.awaitSession(ctx)
	if err != nil {
		return none, err
	}
	verification, err := current.copier.Verify(ctx, req)
	return verification, during("comparing with the source", err)
}

// delete is the handler of standbyop.Delete.
func (s *Service) delete(ctx context.Context, req standbyop.DeleteRequest) (plan standbyop.DeletePlan, _ error) {
	c, def, err := s.find(req.Name)
	if err != nil {
		return plan, err
	}
	if err := checkNoRehearsal(def); err != nil {
		return plan, err
	}
	plan.Topics = namesOf(where(c.topics(), topic.isMirror))
	if len(plan.Topics) > 0 && !req.DeleteTopics {
		return plan, invalidf("the standby has the standby topics %s: promote them first, "+
			"or delete them with --delete-topics", listed(plan.Topics))
	}
	if !req.Execute {
		return plan, nil
	}
	w, err := c.openLocally(ctx, def)
	if err != nil {
		return plan, err
	}
	defer w.close()

	// End the schema registry's IMPORT mode while its address is still stored. A failure does not prevent the deletion.
	c.interrupt()
	if err := w.finishSchemas(ctx); err != nil {
		c.log.Warn("the schema registry of a deleted standby stays in IMPORT mode", "error", err)
	}
	return plan, c.preempt(ctx, def, func(ctx context.Context) error {
		change := mirror.Change{Remove: true}
		if req.DeleteTopics {
			// List the mirrors again under the lock. The background work may have added some since the plan.
			change.Drop = idsOf(where(c.topics(), topic.isMirror))
		}
		// Validate first, so that a rejected deletion does not cost the standby its checkpoint.
		validation := change
		validation.ValidateOnly = true
		if err := c.change(ctx, validation); err != nil {
			return err
		}
		// Delete the checkpoint before the definition, so that a later standby with this name never finds it.
		if err := w.store.Delete(ctx, c.name); err != nil {
			return during("deleting the checkpoint", err)
		}
		return c.changeLast(ctx, change)
	})
}
