package sim

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// sessionReader reads partitions as Kafka's consumers do: it keeps an incremental fetch session
// (KIP-227) with each leader and sends only the partitions that changed.
type sessionReader struct {
	w     *world
	parts []part
	rate  time.Duration
	progress

	c        *client
	at       map[part]int64
	moved    map[part]bool // partitions that returned new records in this round, which ends once all have returned some
	sessions map[string]*fetchSession
}

// fetchSession is the client's copy of a broker's fetch session state.
type fetchSession struct {
	id, epoch int32
	sent      map[part]position
}

type position struct {
	offset int64
	epoch  int32
}

func (x *sessionReader) run(ctx context.Context) {
	x.c = x.w.client(ctx, "host-of-session-reader")
	defer x.c.close()
	x.at = map[part]int64{}
	x.moved = map[part]bool{}
	x.sessions = map[string]*fetchSession{}
	for x.c.pause(x.rate) {
		byLeader := map[string]map[part]position{}
		for _, p := range x.parts {
			l, ok := x.c.leader(p)
			if !ok {
				x.stuck(x.c.lastErr)
				continue
			}
			if byLeader[l.addr] == nil {
				byLeader[l.addr] = map[part]position{}
			}
			byLeader[l.addr][p] = position{x.at[p], l.epoch}
		}
		for _, h := range x.w.hosts {
			addr := h.name + ":9092"
			if want := byLeader[addr]; want != nil || x.sessions[addr] != nil {
				x.fetch(addr, want)
			}
		}
	}
}

// fetch sends the next fetch request of the session with a broker, creating the session if
// necessary.
func (x *sessionReader) fetch(addr string, want map[part]position) {
	s := x.sessions[addr]
	if s == nil {
		s = &fetchSession{sent: map[part]position{}}
		x.sessions[addr] = s
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = 100
	req.MinBytes = 1
	req.MaxBytes = 1 << 20
	req.SessionID = s.id
	req.SessionEpoch = s.epoch
	for _, p := range x.parts {
		now, wanted := want[p]
		before, known := s.sent[p]
		switch {
		case wanted && now != before || wanted && !known:
			rt := kmsg.NewFetchRequestTopic()
			rt.Topic = p.topic
			rp := kmsg.NewFetchRequestTopicPartition()
			rp.Partition = p.p
			rp.FetchOffset = now.offset
			rp.PartitionMaxBytes = 1 << 20
			rp.CurrentLeaderEpoch = now.epoch
			rt.Partitions = append(rt.Partitions, rp)
			req.Topics = append(req.Topics, rt)
			s.sent[p] = now
		case !wanted && known:
			ft := kmsg.NewFetchRequestForgottenTopic()
			ft.Topic = p.topic
			ft.Partitions = []int32{p.p}
			req.ForgottenTopics = append(req.ForgottenTopics, ft)
			delete(s.sent, p)
		}
	}
	resp, err := one[*kmsg.FetchResponse](x.c, addr, 12, req)
	if err == nil {
		err = codeOf(resp.ErrorCode)
	}
	if err != nil {
		x.stuck(fmt.Sprintf("the session at %s: %v", addr, err))
		delete(x.sessions, addr)
		for p := range want {
			x.c.forget(p)
		}
		return
	}
	for _, rt := range resp.Topics {
		for _, r := range rt.Partitions {
			x.handlePartition(part{rt.Topic, r.Partition}, addr, r)
		}
	}
	if s.id = resp.SessionID; s.id == 0 || len(want) == 0 {
		delete(x.sessions, addr)
		return
	}
	s.epoch++
}

// handlePartition processes one partition of a fetch response.
func (x *sessionReader) handlePartition(p part, addr string, r kmsg.FetchResponseTopicPartition) {
	if r.ErrorCode != 0 {
		x.stuck(fmt.Sprintf("%s at %s: %v", p, addr, kerr.ErrorForCode(r.ErrorCode)))
		x.c.forget(p)
		return
	}
	recs, next := x.c.visible(p, r, x.at[p])
	for _, rec := range recs {
		x.w.history.recordRead(p, rec.offset, rec.value, false)
	}
	if next > x.at[p] {
		x.at[p] = next
		x.moved[p] = true
	}
	if len(x.moved) == len(x.parts) {
		clear(x.moved)
		x.advance()
	}
	var waits []string
	for _, p := range x.parts {
		if !x.moved[p] {
			waits = append(waits, fmt.Sprintf("%s from %d", p, x.at[p]))
		}
	}
	x.stuck("no new records in " + strings.Join(waits, ", "))
}
