package admin

import (
	"errors"
	"fmt"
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

// Filter returns err, or nil if an earlier copy of the request with the key may have caused it. It is for requests
// that remove something, whose error proves the wanted state. "Already exists" does not; see [Client.ConfirmTopic].
func (r *Repeats) Filter(key kmsg.Key, err error) error {
	if r.Lost(key) && errors.Is(err, alreadyDone(key)) {
		return nil
	}
	return err
}

// Explain is for a request whose error does not show whether an earlier copy has succeeded. If there was one, it adds
// that to err, with the command that shows the outcome.
func (r *Repeats) Explain(key kmsg.Key, err error, command string) error {
	if err == nil || !r.Lost(key) {
		return err
	}
	return fmt.Errorf("%w\nThe response to an earlier attempt was lost, and that attempt may have succeeded; "+
		"check with `%s`", err, command)
}

// alreadyDone returns the error that a removal gets when it is repeated after its success, or nil.
func alreadyDone(key kmsg.Key) error {
	switch key {
	case kmsg.DeleteTopics:
		return kerr.UnknownTopicOrPartition
	case kmsg.DeleteGroups:
		return kerr.GroupIDNotFound
	case kmsg.AlterUserSCRAMCredentials:
		return kerr.ResourceNotFound
	case kmsg.RemoveRaftVoter:
		return kerr.VoterNotFound
	case kmsg.UnregisterBroker:
		return kerr.BrokerIDNotRegistered
	}
	return nil
}
