package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/security/acl"
)

// Handlers for the requests that brokers and other controllers send to the active controller's
// listener. Responses do not wait for the sender to catch up, because it learns of the result from
// the metadata log.

// brokerRegistration handles BrokerRegistration (key 62, versions 0 to 4). v2 adds log directories
// (KIP-858) and v3 the previous broker epoch (KIP-966).
func (c call) brokerRegistration() {
	c.forwardAs(acl.ClusterAction, controllerTimeout, func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrBrokerRegistrationResponse()
		r.ErrorCode = code
		r.BrokerEpoch = -1
		return r
	})
}

// brokerHeartbeat handles BrokerHeartbeat (key 63, versions 0 to 2). v1 adds offline log
// directories (KIP-858) and v2 cordoned ones (KIP-1066).
func (c call) brokerHeartbeat() {
	c.forwardAs(acl.ClusterAction, controllerTimeout, func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrBrokerHeartbeatResponse()
		r.ErrorCode = code
		r.IsFenced = true
		return r
	})
}

// unregisterBroker handles UnregisterBroker (key 64, version 0), on broker listeners as well.
func (c call) unregisterBroker() {
	c.forwardAs(acl.Alter, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrUnregisterBrokerResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		return r
	})
}

// controllerRegistration handles ControllerRegistration (key 70, version 0, KIP-919).
func (c call) controllerRegistration() {
	c.forwardAs(acl.ClusterAction, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrControllerRegistrationResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		return r
	})
}

// unregisterController handles UnregisterController (key 94, version 0, KIP-1312), on broker
// listeners as well.
func (c call) unregisterController() {
	c.forwardAs(acl.Alter, controllerTimeout, func(code int16, why *string) kmsg.Response {
		r := kmsg.NewPtrUnregisterControllerResponse()
		r.ErrorCode = code
		r.ErrorMessage = why
		return r
	})
}

// alterPartition handles AlterPartition (key 56, versions 2 and 3), in which a leader requests an
// ISR change. v3 adds the broker epochs of the ISR members (KIP-903).
func (c call) alterPartition() {
	c.forwardAs(acl.ClusterAction, controllerTimeout, func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrAlterPartitionResponse()
		r.ErrorCode = code
		return r
	})
}

// allocateProducerIDs handles AllocateProducerIds (key 67, version 0, KIP-730).
func (c call) allocateProducerIDs() {
	c.forwardAs(acl.ClusterAction, controllerTimeout, func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrAllocateProducerIDsResponse()
		r.ErrorCode = code
		return r
	})
}

// assignReplicasToDirs handles AssignReplicasToDirs (key 73, version 0, KIP-858).
func (c call) assignReplicasToDirs() {
	c.forwardAs(acl.ClusterAction, controllerTimeout, func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrAssignReplicasToDirsResponse()
		r.ErrorCode = code
		return r
	})
}
