package admin

import (
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Repeats is a hook for the clients of one command. A client sends a request again if its connection breaks before the
// response arrives. If the first copy has taken effect, the second fails because there is nothing left to do, and the
// command must not report that as its failure.
//
// The zero value is ready for use, and a nil *Repeats has seen no lost response.
type Repeats struct {
	lost sync.Map // its keys are of type kmsg.Key
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (r *Repeats) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if err != nil {
		r.lost.Store(kmsg.Key(key), true)
	}
}

// Lost reports whether the response to a request with the key has been lost.
func (r *Repeats) Lost(key kmsg.Key) bool {
	if r == nil {
		return false
	}
	_, lost := r.lost.Load(key)
	return lost
}

// Filter returns err, or nil if an earlier copy of the request with the key may have caused it.
func (r *Repeats) Filter(key kmsg.Key, err error) error {
	if r.Lost(key) && errors.Is(err, alreadyDone(key)) {
		return nil
	}
	return err
}

// alreadyDone returns the error that a request gets when it is repeated after its success, or nil.
func alreadyDone(key kmsg.Key) error {
	switch key {
	case kmsg.CreateTopics:
		return kerr.TopicAlreadyExists
	case kmsg.DeleteTopics:
		return kerr.UnknownTopicOrPartition
	case kmsg.CreatePartitions:
		return kerr.InvalidPartitions
	case kmsg.DeleteGroups:
		return kerr.GroupIDNotFound
	case kmsg.AlterUserSCRAMCredentials:
		return kerr.ResourceNotFound
	case kmsg.AddRaftVoter:
		return kerr.DuplicateVoter
	case kmsg.RemoveRaftVoter:
		return kerr.VoterNotFound
	case kmsg.UnregisterBroker:
		return kerr.BrokerIDNotRegistered
	}
	return nil
}
