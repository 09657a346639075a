package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// withoutFaults runs test in a sim without faults. The first nodes are voters and the rest are
// learners.
func withoutFaults(t *testing.T, size, first int, test func(s *sim)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, 1, size)
		s.first = first
		for _, n := range s.nodes {
			s.start(n)
		}
		wait.Until(t, "all to be members", func() bool {
			q := s.active()
			return q != nil && len(q.Status().Voters)+len(q.Status().Learners) == size
		})
		test(s)
		for _, n := range s.nodes {
			if n.run != nil {
				n.run.close()
			}
		}
		time.Sleep(time.Minute)
	})
}

func (s *sim) request(req kmsg.Request) kmsg.Response {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for ctx.Err() == nil {
		if q := s.active(); q != nil {
			if resp, err := q.Do(ctx, req, controller.Requester{}); err == nil {
				return resp
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	s.t.Fatalf("no answer to %s", kmsg.NameForKey(req.Key()))
	return nil
}

func addRequest(v Voter) *kmsg.AddRaftVoterRequest {
	req := kmsg.NewPtrAddRaftVoterRequest()
	req.VoterID = int32(v.ID)
	req.VoterDirectoryID = v.DirectoryID
	l := kmsg.NewAddRaftVoterRequestListener()
	l.Name = v.Listener
	l.Host = v.Host
	l.Port = v.Port
	req.Listeners = append(req.Listeners, l)
	return req
}

func removeRequest(v Voter) *kmsg.RemoveRaftVoterRequest {
	req := kmsg.NewPtrRemoveRaftVoterRequest()
	req.VoterID = int32(v.ID)
	req.VoterDirectoryID = v.DirectoryID
	return req
}

// loggedVoters returns the last voter set in the metadata log.
func loggedVoters(t *testing.T, m *MetadataLog) []Voter {
	t.Helper()
	var logged loggedQuorum
	data, err := m.Read(m.StartOffset(), 100<<20)
	if err == nil {
		err = eachBatch(data, func(b batch.Batch) error {
			if !b.Control() {
				return nil
			}
			return logged.learn(testCodecs, b)
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return logged.voters
}

// Voter changes follow the rules of KIP-853 and return Kafka's error codes.
func TestVotersAreAddedAndRemovedByKafkasRules(t *testing.T) {
	withoutFaults(t, 3, 1, func(s *sim) {
		one := s.nodes[0].voter()
		two := s.nodes[1].voter()
		stranger := voter(9)
		code := func(resp kmsg.Response) error {
			switch r := resp.(type) {
			case *kmsg.AddRaftVoterResponse:
				return kerr.ErrorForCode(r.ErrorCode)
			case *kmsg.RemoveRaftVoterResponse:
				return kerr.ErrorForCode(r.ErrorCode)
			}
			return nil
		}
		other := addRequest(two)
		other.ClusterID = kmsg.StringPtr("other")
		nowhere := addRequest(two)
		nowhere.Listeners = nil
		nobody := addRequest(two)
		nobody.VoterDirectoryID = model.ZeroUUID
		elsewhere := two
		elsewhere.DirectoryID[3] = 7
		wait.Until(t, "all to have all", func() bool {
			end := s.active().Metadata().HighWatermark()
			return s.nodes[1].run.q.Metadata().HighWatermark() == end &&
				s.nodes[2].run.q.Metadata().HighWatermark() == end
		})
		time.Sleep(time.Second) // let the leader learn their progress
		for _, c := range []struct {
			what string
			req  kmsg.Request
			want error
		}{
			{"add for another cluster", other, kerr.InconsistentClusterID},
			{"add without an endpoint", nowhere, kerr.InvalidRequest},
			{"add without a directory", nobody, kerr.InvalidRequest},
			{"add who does not follow", addRequest(stranger), kerr.RequestTimedOut},
			{"add a voter", addRequest(one), kerr.DuplicateVoter},
			{"remove the last", removeRequest(one), kerr.VoterNotFound},
			{"remove who is none", removeRequest(two), kerr.VoterNotFound},
			{"add", addRequest(two), nil},
			{"add again, other directory", addRequest(elsewhere), kerr.DuplicateVoter},
			{"remove another directory", removeRequest(elsewhere), kerr.VoterNotFound},
			{"add the third", addRequest(s.nodes[2].voter()), nil},
			{"remove", removeRequest(two), nil},
		} {
			if got := code(s.request(c.req)); !errors.Is(got, c.want) {
				t.Errorf("%s: %v, want %v", c.what, got, c.want)
			}
		}
		// Remove the leader: it transfers leadership, and its successor handles the request.
		lead := s.active()
		if got := code(s.request(removeRequest(s.nodes[lead.self.ID-1].voter()))); got != nil {
			t.Errorf("removing the leader: %v", got)
		}
		wait.Until(t, "the successor alone to lead", func() bool {
			q := s.active()
			return q != nil && len(q.Status().Voters) == 1
		})
		st := s.active().Status()
		if len(st.Voters) != 1 || st.Voters[0].DirectoryID == lead.self.DirectoryID || len(st.Learners) != 2 {
			t.Errorf("voters %v, learners %v", st.Voters, st.Learners)
		}
		// The metadata log has the same voters.
		q := s.active()
		if got := loggedVoters(t, q.Metadata()); fmt.Sprint(got) != fmt.Sprint(st.Voters) {
			t.Errorf("the metadata log says %v, want %v", got, st.Voters)
		}
	})
}

// A voter advertises its new address, which survives a restart.
func TestVoterAddressChangeIsReplicated(t *testing.T) {
	withoutFaults(t, 3, 3, func(s *sim) {
		// Followers confirm the addresses for each new leader or address of the leader, which would race with the change.
		time.Sleep(4 * joinInterval)
		v := s.nodes[slices.IndexFunc(s.nodes, func(n *simNode) bool { return n.run.q != s.active() })].voter()
		req := kmsg.NewPtrUpdateRaftVoterRequest()
		req.VoterID = int32(v.ID)
		req.VoterDirectoryID = v.DirectoryID
		req.KRaftVersionFeature.MaxSupportedVersion = 1
		l := kmsg.NewUpdateRaftVoterRequestListener()
		l.Name = v.Listener
		l.Host = "moved"
		l.Port = 1234
		req.Listeners = append(req.Listeners, l)
		req.CurrentLeaderEpoch = int32(s.active().Status().Epoch)
		if got := s.request(req).(*kmsg.UpdateRaftVoterResponse); got.ErrorCode != 0 {
			t.Fatalf("%v", kerr.ErrorForCode(got.ErrorCode))
		}
		for _, n := range s.nodes {
			wait.Until(t, "the address everywhere", func() bool {
				st := n.run.q.Status()
				i := find(st.Voters, v.DirectoryID)
				return i >= 0 && st.Voters[i].Address() == "moved:1234"
			})
		}
	})
}

// Invariant Q2: a known directory that has lost its state never participates again.
func TestKnownDirectoryWithoutItsLogIsRejected(t *testing.T) {
	for _, first := range []int{3, 2} { // node 3 is first a voter, then a learner
		withoutFaults(t, 3, first, func(s *sim) {
			n := s.nodes[2]
			s.crash(n)
			s.mu.Lock()
			n.fs = vfs.NewMem() // keep the directory ID
			n.incarnation++
			s.mu.Unlock()
			cfg := testConfig(n.fs, n.id, 9)
			cfg.Join = true
			cfg.Self = n.voter()
			cfg.Voters = nil
			tr := &simTransport{s: s, n: n, incarnation: n.incarnation, fs: n.fs}
			cfg.Transport = tr
			run := startNode(s.t, cfg)
			s.mu.Lock()
			n.run = run
			s.mu.Unlock()
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			err := run.q.StayJoined(ctx, tr, []string{"c1:9093"})
			if err == nil ||
				!strings.Contains(err.Error(), "its metadata log and its record of past votes are missing") {
				s.t.Errorf("%v", err)
			}
			if st := run.q.Status(); st.Epoch != 0 {
				s.t.Errorf("it took part: %+v", st)
			}
		})
	}
}

// After the majority is permanently lost, a surviving voter becomes the only voter.
func TestOneControllerIsMadeTheQuorum(t *testing.T) {
	withoutFaults(t, 3, 3, func(s *sim) {
		s.request(registration(1, 1))
		n := s.nodes[2]
		end := s.active().Metadata().HighWatermark()
		wait.Until(t, "all to have all", func() bool {
			return n.run.q.Metadata().HighWatermark() >= end
		})
		before := n.run.q.Status().Epoch
		for _, m := range s.nodes {
			s.crash(m)
		}
		look, err := Recover(n.fs, "/data", n.voter(), false)
		if err != nil || look.End < end || len(look.Voters) != 3 {
			t.Errorf("a look: %+v, %v; want offset %d", look, err, end)
		}
		did, err := Recover(n.fs, "/data", n.voter(), true)
		if err != nil || did.Epoch < before+epochLeap {
			t.Fatalf("recovered: %+v, %v", did, err)
		}
		s.start(n)
		wait.Until(t, "it leads", func() bool { return n.run.q.Status().Active })
		s.request(createTopics("after"))
		for _, m := range s.nodes[:2] { // the others rejoin as new members
			s.wipe(m)
			s.start(m)
			wait.Until(t, "it follows", func() bool {
				return find(s.active().Status().Learners, m.voter().DirectoryID) >= 0
			})
			wait.Until(t, "it votes", func() bool {
				return s.request(addRequest(m.voter())).(*kmsg.AddRaftVoterResponse).ErrorCode == 0
			})
		}
		wait.Until(t, "three voters", func() bool { return len(s.active().Status().Voters) == 3 })
		st := s.active().Status()
		if got := loggedVoters(t, s.active().Metadata()); fmt.Sprint(got) != fmt.Sprint(st.Voters) {
			t.Errorf("voters %v, the log says %v", st.Voters, got)
		}
		if _, ok := s.active().Metadata().Image().Broker(1); !ok {
			t.Error("the broker is lost")
		}
	})
}

// The membership in an entry round-trips through its encoding.
func TestMembersSurviveTheirEntry(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		list := rapid.SliceOfNDistinct(rapid.IntRange(1, 200), 1, 8, rapid.ID[int]).Draw(t, "ids")
		split := rapid.IntRange(1, len(list)).Draw(t, "voters")
		m := members{changed: 7}
		for i, id := range list {
			if i < split {
				m.voters = append(m.voters, voter(id))
			} else {
				m.learners = append(m.learners, voter(id))
			}
		}
		data, err := proto.Marshal(m.change(&pb.ConfState{}, []byte("batch")))
		if err != nil {
			t.Fatal(err)
		}
		rest, got, err := readEntry(&pb.Entry{Index: new(uint64(7)), Type: pb.EntryConfChangeV2.Enum(), Data: data})
		if err != nil || string(rest) != "batch" || fmt.Sprint(*got) != fmt.Sprint(m) {
			t.Fatalf("%v, %v, %q", got, err, rest)
		}
	})
}

func FuzzMembershipEntries(f *testing.F) {
	m := members{voters: []Voter{voter(1)}, learners: []Voter{voter(2)}}
	data, _ := proto.Marshal(m.change(&pb.ConfState{}, nil))
	f.Add(data)
	f.Add((&joinRequest{kind: joinAsLearner, member: voter(1)}).encode(nil))
	f.Add((&joinResponse{status: joinRedirect, reason: "x", leader: []Voter{voter(1)}}).encode(nil))
	f.Add(appendOffer(nil, SnapshotID{7, 1}, &m))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _, _ = readEntry(&pb.Entry{Index: new(uint64(7)), Type: pb.EntryConfChangeV2.Enum(), Data: data})
		_, _ = parseJoinRequest(data)
		_, _ = parseJoinResponse(data)
		_, _, _ = parseOffer(data)
	})
}
