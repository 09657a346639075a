package compat_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/wait"
)

// txnLog returns the records of id in __transaction_state since the previous call in this run, one
// line per record. It waits for a record in the given state, because a transaction completes some
// time after the EndTxn response.
func (s *side) txnLog(id, state string) (*normalizedResponse, error) {
	a := newResponse()
	err := wait.Poll(context.Background(), setupTimeout, func() error {
		all, err := s.readLog(model.TxnTopic, id, func(key, value []byte) string { return s.showTxn(id, key, value) })
		if err != nil {
			return wait.Stop(err)
		}
		for _, text := range all {
			a.add(fmt.Sprintf("record[%d]", len(a.paths)), text, nil)
		}
		if len(all) > 0 && strings.Contains(all[len(all)-1], " "+state+" ") {
			return nil
		}
		return fmt.Errorf("txnlog %s: the last record is not in state %s, since the last time there are %q",
			id, state, a.text)
	})
	if err != nil {
		return nil, err
	}
	if err := s.completed(id); err != nil {
		return nil, err
	}
	return a, nil
}

// completed waits until the coordinator reports that a transaction has ended. Apache Kafka's
// coordinator applies its records after they become readable.
func (s *side) completed(id string) error {
	req := kmsg.NewPtrDescribeTransactionsRequest()
	resp := kmsg.NewPtrDescribeTransactionsResponse()
	req.TransactionalIDs = []string{id}
	return wait.Poll(context.Background(), setupTimeout, func() error {
		if err := s.roundTrip("broker", 0, req, resp); err != nil {
			return wait.Stop(err)
		}
		if len(resp.TransactionStates) != 1 || !strings.HasPrefix(resp.TransactionStates[0].State, "Prepare") {
			return nil
		}
		return fmt.Errorf("txnlog: %s is still in state %s", id, resp.TransactionStates[0].State)
	})
}

// showTxn formats a record of the transactional ID, or returns "" for other IDs. Partitions are
// sorted, because Kafka writes them in hash map order.
func (s *side) showTxn(id string, key, value []byte) string {
	var k kmsg.TxnMetadataKey
	if err := k.ReadFrom(key); err != nil {
		return fmt.Sprintf("%x: %v", key, err)
	}
	if k.TransactionalID != id {
		return ""
	}
	if value == nil {
		return "gone"
	}
	v := kmsg.NewTxnMetadataValue()
	if err := v.ReadFrom(value); err != nil {
		return fmt.Sprintf("%x: %v", value, err)
	}
	producer := func(id int64) string {
		if n := s.pids[id]; n != 0 {
			return fmt.Sprint("producer ", n)
		}
		return fmt.Sprint(min(id, 1)) // distinguishes only -1 from an assigned ID
	}
	var parts []string
	for _, t := range v.Topics {
		for _, p := range t.Partitions {
			parts = append(parts, fmt.Sprintf("%s/%d", s.roles.Replace(t.Topic), p))
		}
	}
	slices.Sort(parts)
	return fmt.Sprintf(
		"key %d v%d %s %s epoch=%d previous=%s next=%s timeout=%d version=%d partitions=%v null=%v started=%d updated=%d tags=%d bytes=%d",
		k.Version, v.Version, v.State, producer(v.ProducerID), v.ProducerEpoch, producer(v.PreviousProducerID),
		producer(v.NextProducerID), v.TimeoutMillis, v.ClientTransactionVersion, parts, v.Topics == nil,
		min(v.StartTimestamp, 1), min(v.LastUpdateTimestamp, 1), v.UnknownTags.Len(), len(value))
}

// TestEpochsUsedUp ends transactions with one transactional ID until its producer epochs are
// exhausted, and compares how both brokers continue. It sends InitProducerId with the last epoch only once: Kafka
// fences a second attempt, which Ottla accepts as in any other epoch.
func TestEpochsUsedUp(t *testing.T) {
	fullOnly(t)
	kafka, ottla := startPeers(t)
	first, err := parseCases(epochsFirst)
	if err != nil {
		t.Fatal(err)
	}
	then, err := parseCases(epochsThen)
	if err != nil {
		t.Fatal(err)
	}
	var texts [2]string
	var wg sync.WaitGroup
	for i, p := range []*peerBroker{kafka, ottla} {
		wg.Go(func() {
			s := p.side("")
			if _, err := s.playCase(first[0], 5, "broker"); err != nil {
				t.Errorf("%s: %v", p.kind, err)
				return
			}
			if err := s.useUp("x"); err != nil {
				t.Errorf("%s: %v", p.kind, err)
				return
			}
			answers, err := s.playCase(then[0], 5, "broker")
			if err != nil {
				t.Errorf("%s: %v", p.kind, err)
			}
			for _, a := range answers {
				for _, path := range a.paths {
					texts[i] += path + " " + a.text[path] + "\n"
				}
			}
		})
	}
	wg.Wait()
	if texts[0] != texts[1] || !strings.Contains(texts[0], "epoch=32767") {
		t.Errorf("Kafka\n%s\nOttla\n%s", texts[0], texts[1])
	}
}

// useUp ends empty transactions, each of which bumps the producer epoch, until the last epoch is
// reached.
func (s *side) useUp(id string) error {
	by, _ := s.vars["p"].(int64)
	for epoch := int16(0); epoch < math.MaxInt16-1; {
		req := kmsg.NewPtrEndTxnRequest()
		resp := kmsg.NewPtrEndTxnResponse()
		req.TransactionalID = id
		req.ProducerID = by
		req.ProducerEpoch = epoch
		if err := s.roundTrip("broker", 5, req, resp); err != nil {
			return err
		}
		switch resp.ErrorCode {
		case 0:
			epoch = resp.ProducerEpoch
		case kerr.ConcurrentTransactions.Code: // the previous transaction is not complete yet
		default:
			return kerrOf(resp.ErrorCode)
		}
	}
	_, err := s.txnLog(id, "CompleteAbort")
	return err
}

const (
	epochsFirst = `
case EndTxn first
  topic t
  until Coordinators[1].ErrorCode=0
  FindCoordinator CoordinatorType:1 CoordinatorKeys:[x]
  until ErrorCode=0
  InitProducerId TransactionalID:x TransactionTimeoutMillis:60000
  let p ProducerID
`
	epochsThen = `
case EndTxn then
  AddPartitionsToTxn/4 Transactions:[{TransactionalID:x ProducerID:$p ProducerEpoch:32766 Topics:[{Topic:t Partitions:[0]}]}]
  EndTxn TransactionalID:x ProducerID:$p ProducerEpoch:32766 Commit:true
  let q ProducerID
  txnlog x CompleteCommit
  EndTxn TransactionalID:x ProducerID:$p ProducerEpoch:32766 Commit:true
  EndTxn TransactionalID:x ProducerID:$p ProducerEpoch:32766 Commit:false
  EndTxn TransactionalID:x ProducerID:$p ProducerEpoch:32765 Commit:true
  EndTxn TransactionalID:x ProducerID:$p ProducerEpoch:32767 Commit:false
  EndTxn TransactionalID:x ProducerID:$q ProducerEpoch:0 Commit:true
  InitProducerId TransactionalID:x TransactionTimeoutMillis:60000 ProducerID:$p ProducerEpoch:32766
  InitProducerId TransactionalID:x TransactionTimeoutMillis:60000 ProducerID:$p ProducerEpoch:32765
  EndTxn TransactionalID:x ProducerID:$q ProducerEpoch:0 Commit:false
  txnlog x CompleteAbort
  DescribeTransactions TransactionalIDs:[x]
`
)
