package controller

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/trash"
)

// standbyWorld has three brokers, and the standby "dr" with the mirror topic "orders" of two partitions.
type standbyWorld struct {
	*world
	t *testing.T
}

var (
	ordersID = model.UUID{0xaa}
	orders0  = model.TopicIDPartition{ID: ordersID}
	orders   = mirror.NewTopic{Name: "orders", SourceID: ordersID, Partitions: 2}
)

func newStandbyWorld(t *testing.T) standbyWorld {
	w := standbyWorld{newWorld(Config{Undelete: func(*image.Image) time.Duration { return time.Hour }}), t}
	w.play(t, "activate")
	for _, id := range []string{"1", "2", "3"} {
		req := w.registration(args{words: []string{id}})
		for _, name := range []string{mirror.Feature, trash.Feature} {
			req.Features = append(req.Features, kmsg.BrokerRegistrationRequestFeature{Name: name})
		}
		w.handle(req)
		w.play(t, "beat "+id)
	}
	w.accepts(mirror.Change{
		Define: &mirror.Standby{
			Name:              "dr",
			SourceID:          "east",
			ReplicationFactor: 2,
			TopicConfigs:      map[string]string{"retention.ms": "5"},
		},
		Create: []mirror.NewTopic{orders},
	})
	t.Cleanup(func() { w.checkReplay(t) })
	return w
}

func (w standbyWorld) handle(req kmsg.Request) Result {
	w.t.Helper()
	r := must(w.c.Handle(w.env(), req, Requester{}))
	if err := w.commit(r); err != nil {
		w.t.Fatal(err)
	}
	return r
}

// send sends a change of either package, whose results have the same fields.
func (w standbyWorld) send(tag uint32, change any) (result mirror.ChangeResult, _ []record.Metadata) {
	w.t.Helper()
	req := kmsg.NewPtrAssignReplicasToDirsRequest()
	req.BrokerID = 1
	req.BrokerEpoch = w.epoch(args{words: []string{"1"}})
	req.UnknownTags.Set(tag, must(json.Marshal(change)))
	r := w.handle(req)
	result.Code = kerr.UnsupportedVersion.Code
	r.Response.(*kmsg.AssignReplicasToDirsResponse).UnknownTags.Each(func(_ uint32, value []byte) {
		result.Code = 0
		if err := json.Unmarshal(value, &result); err != nil {
			w.t.Fatal(err)
		}
	})
	return result, r.Records
}

// accepts checks that a change can be validated, applied and repeated, and returns its records.
func (w standbyWorld) accepts(change mirror.Change) []record.Metadata {
	w.t.Helper()
	change.Standby = "dr"
	validation := change
	validation.ValidateOnly = true
	if result, recs := w.send(ottlatag.MirrorChange, validation); result.Code != 0 || len(recs) > 0 {
		w.t.Fatalf("validation: %+v, %d records", result, len(recs))
	}
	result, applied := w.send(ottlatag.MirrorChange, change)
	if result.Code != 0 {
		w.t.Fatalf("%+v", result)
	}
	w.now = w.now.Add(time.Millisecond)
	if result, recs := w.send(ottlatag.MirrorChange, change); result.Code != 0 || len(recs) > 0 {
		w.t.Fatalf("repetition: %+v, records %v", result, recs)
	}
	return applied
}

func (w standbyWorld) rejects(change mirror.Change, code *kerr.Error, text string) {
	w.t.Helper()
	if change.Standby == "" {
		change.Standby = "dr"
	}
	result, recs := w.send(ottlatag.MirrorChange, change)
	if result.Code != code.Code || !strings.Contains(result.Message, text) || len(recs) > 0 {
		w.t.Errorf("got %+v and %d records, want %s with %q", result, len(recs), code.Message, text)
	}
}

func (w standbyWorld) responds(command, text string) {
	w.t.Helper()
	if got, _, _ := strings.Cut(w.play(w.t, command), "\n"); !strings.Contains(got, text) {
		w.t.Errorf("%s: got %q, want %q", command, got, text)
	}
}

func (w standbyWorld) equal(got, want any) {
	w.t.Helper()
	if !reflect.DeepEqual(got, want) {
		w.t.Errorf("got %s, want %s", must(json.Marshal(got)), must(json.Marshal(want)))
	}
}

func (w standbyWorld) partition(id model.TopicIDPartition) *image.Partition {
	t, _ := w.img.TopicByID(id.ID)
	p, _ := t.Partition(id.Partition)
	return p
}

func (w standbyWorld) stored() mirror.Partition { return mirror.OfPartition(w.img, orders0) }

func inEpoch(epoch model.Epoch) mirror.PartitionEpoch {
	return mirror.PartitionEpoch{TopicIDPartition: orders0, LeaderEpoch: epoch}
}

func rewinding(epoch model.Epoch, to model.Offset, restart bool) mirror.Change {
	rewind := mirror.PartitionRewind{PartitionEpoch: inEpoch(epoch), Offset: to, Restart: restart}
	return mirror.Change{Rewinds: []mirror.PartitionRewind{rewind}}
}

func stopping0(epoch model.Epoch, cause mirror.Cause) mirror.Change {
	stop := mirror.PartitionStop{PartitionEpoch: inEpoch(epoch), Stop: mirror.Stop{Cause: cause}}
	return mirror.Change{Stops: []mirror.PartitionStop{stop}}
}

func promoting(end, next model.Offset) mirror.Change {
	handovers := slices.Repeat([]mirror.Handover{{End: end, Next: next}}, 2)
	topics := []mirror.PromotedTopic{{ID: ordersID, Partitions: handovers}}
	return mirror.Change{Promote: &mirror.Promotion{Topics: topics}}
}

func creating(topics ...mirror.NewTopic) mirror.Change { return mirror.Change{Create: topics} }

func TestMirrorTopicHasTheSourcesIDAndItsStateFirst(t *testing.T) {
	w := newStandbyWorld(t)
	configs := map[string]string{"retention.ms": "1", "cleanup.policy": "compact"}
	recs := w.accepts(creating(
		mirror.NewTopic{Name: "old", Partitions: 1, Configs: configs},
		mirror.NewTopic{Name: "orders", SourceID: ordersID, Partitions: 3},
	))
	if first, ok := recs[0].(*record.ConfigRecord); !ok || first.Name != "ottla.mirror" {
		t.Errorf("the first record is %v", recs[0])
	}
	old, _ := w.img.Topic("old")
	w.equal(mirror.OfTopic(w.img, old.ID).OwnID, true)
	w.equal(w.img.Config(image.ConfigResource{Type: image.TopicConfig, Name: "old"}),
		map[string]string{"retention.ms": "5", "cleanup.policy": "compact"})
	w.equal(mirror.OfTopic(w.img, ordersID).State, mirror.Mirroring)
	w.equal(len(w.partition(model.TopicIDPartition{ID: ordersID, Partition: 2}).Replicas), 2)
	w.equal(w.stored(), mirror.Partition{})
}

func TestRejectedMirrorChangeChangesNothing(t *testing.T) {
	w := newStandbyWorld(t)
	w.play(t, "create local")
	local, _ := w.img.Topic("local")
	good := mirror.NewTopic{Name: "good", SourceID: model.UUID{1}, Partitions: 1}
	for _, c := range []struct {
		topic mirror.NewTopic
		code  *kerr.Error
		text  string
	}{
		{mirror.NewTopic{Name: "local", Partitions: 1}, kerr.TopicAlreadyExists, "exclude"},
		{mirror.NewTopic{Name: "a", SourceID: local.ID, Partitions: 1}, kerr.TopicAlreadyExists, "same ID"},
		{mirror.NewTopic{Name: "a", SourceID: good.SourceID, Partitions: 1}, kerr.InvalidRequest, "already belongs"},
		{mirror.NewTopic{Name: "a", SourceID: model.OneUUID, Partitions: 1}, kerr.InvalidRequest, "reserved"},
		{mirror.NewTopic{Name: "orders", SourceID: model.UUID{2}, Partitions: 2}, kerr.TopicAlreadyExists, "resync"},
		{mirror.NewTopic{Name: model.OffsetsTopic, Partitions: 1}, kerr.InvalidTopicException, "internal"},
		{mirror.NewTopic{Name: "a:b", Partitions: 1}, kerr.InvalidTopicException, "a:b"},
		{mirror.NewTopic{Name: "a", Partitions: -1}, kerr.InvalidPartitions, "at least one"},
		{mirror.NewTopic{Name: "a", Partitions: MaxPartitions}, kerr.PolicyViolation, "10001"},
		{mirror.NewTopic{Name: "a", Partitions: 1, Configs: map[string]string{"x": ""}}, kerr.InvalidConfig, "topic a"},
		{good, kerr.InvalidRequest, "twice"},
	} {
		w.rejects(creating(good, c.topic), c.code, c.text)
	}
	ids := []model.UUID{local.ID}
	w.rejects(mirror.Change{Standby: "other", Create: []mirror.NewTopic{good}}, kerr.ResourceNotFound, "no standby")
	w.rejects(mirror.Change{Standby: "other", Drop: []model.UUID{ordersID}}, kerr.InvalidRequest, "not a standby topic")
	w.rejects(mirror.Change{Drop: ids}, kerr.InvalidRequest, "not a standby topic")
	w.rejects(mirror.Change{Adopt: ids}, kerr.InvalidRequest, "not read-only")
	w.rejects(mirror.Change{Drop: []model.UUID{ordersID}, Create: []mirror.NewTopic{orders}},
		kerr.InvalidRequest, "both")
	w.rejects(mirror.Change{Define: &mirror.Standby{Name: "dr", SourceID: "west"}},
		kerr.InvalidRequest, "another source")
	w.rejects(mirror.Change{Standby: "a b", Define: &mirror.Standby{Name: "a b"}},
		kerr.InvalidRequest, "invalid standby name")
	w.rejects(mirror.Change{Remove: true}, kerr.InvalidRequest, "such as orders")
	w.rejects(mirror.Change{Promote: &mirror.Promotion{End: true}}, kerr.InvalidRequest, "such as orders")
	w.rejects(promoting(10, 20), kerr.InvalidRequest, "gaps")
	w.rejects(promoting(10, 0), kerr.InvalidRequest, "out of order")
	w.accepts(creating(mirror.NewTopic{Name: "orders", SourceID: ordersID, Partitions: 3}))
	w.rejects(promoting(10, 10), kerr.InvalidPartitions, "3 partitions")
}

func TestRewindLosesNoEarlierOrder(t *testing.T) {
	w := newStandbyWorld(t)
	w.accepts(rewinding(0, 50, false))
	w.accepts(rewinding(1, 40, false))
	w.equal(w.stored().Rewind, &mirror.Rewind{Epoch: 2, Offset: 40})
	w.rejects(rewinding(1, 30, false), kerr.FencedLeaderEpoch, "from 1 to 2")
	w.rejects(rewinding(3, 30, false), kerr.UnknownLeaderEpoch, "not 3")
	w.accepts(rewinding(model.NoEpoch, 70, true))
	w.accepts(promoting(90, 90))
	w.equal(w.stored().Rewind,
		&mirror.Rewind{Epoch: 4, Offset: 90, Earlier: &mirror.Rewind{Epoch: 3, Offset: 70, Restart: true}})
	w.equal(w.partition(orders0).LeaderEpoch, model.Epoch(4))
	w.rejects(rewinding(4, 0, true), kerr.InvalidRequest, "not a standby topic")

	w.rejects(mirror.Change{Rewound: []mirror.PartitionEpoch{inEpoch(3)}}, kerr.FencedLeaderEpoch, "again")
	w.accepts(mirror.Change{Rewound: []mirror.PartitionEpoch{inEpoch(4)}})
	w.equal(w.stored(), mirror.Partition{Handover: &mirror.Handover{End: 90, Next: 90}})
}

func TestHandoverKeepsTheLargestLossOfACurrentLeader(t *testing.T) {
	w := newStandbyWorld(t)
	losing := func(epoch model.Epoch, from model.Offset) mirror.Change {
		return mirror.Change{Lost: []mirror.PartitionLoss{{PartitionEpoch: inEpoch(epoch), From: from}}}
	}
	w.accepts(losing(0, 10))
	w.equal(w.stored(), mirror.Partition{})
	w.accepts(promoting(90, 90))
	w.rejects(losing(0, 10), kerr.FencedLeaderEpoch, "from 0 to 1")
	for _, from := range []model.Offset{80, 70, 75} {
		w.accepts(losing(1, from))
	}
	w.equal(w.stored().Handover, &mirror.Handover{End: 90, Next: 90, Lost: 20})
}

func TestRewindRaisesTheEpochOfAPartitionWithoutALeader(t *testing.T) {
	w := newStandbyWorld(t)
	for _, id := range []string{"1", "2", "3"} {
		w.play(t, "beat "+id+" fence")
	}
	before := *w.partition(orders0)
	w.accepts(rewinding(before.LeaderEpoch, 5, false))
	after := w.partition(orders0)
	w.equal(after.Leader, model.NoNode)
	w.equal(after.ELR, before.ELR)
	w.equal(after.LeaderEpoch, before.LeaderEpoch+1)
	w.equal(w.stored().Rewind.Epoch, after.LeaderEpoch)
}

func TestStopLastsUntilARewind(t *testing.T) {
	w := newStandbyWorld(t)
	w.accepts(stopping0(0, mirror.Truncated))
	w.accepts(stopping0(0, mirror.Compacted))
	w.equal(w.stored().Stop.Cause, mirror.Truncated)
	w.accepts(stopping0(model.NoEpoch, mirror.Deleted))
	w.equal(w.stored().Stop.Cause, mirror.Deleted)
	w.accepts(rewinding(0, 0, true))
	w.rejects(stopping0(0, mirror.Truncated), kerr.FencedLeaderEpoch, "orders-0")
	w.equal(w.stored().Stop == nil, true)
}

func TestFailoverLeavesAGapAndRaisesTheCounters(t *testing.T) {
	const size = gap.MinSize
	w := newStandbyWorld(t)
	w.accepts(mirror.Change{Gaps: []mirror.PartitionGaps{{
		TopicIDPartition: orders0,
		Gaps: []mirror.Range{
			{First: 5, End: 2 * size}, {First: 3 * size, End: 4 * size}, {First: 5 * size, End: 6 * size},
		},
	}}})
	w.accepts(rewinding(0, 5*size, false))
	w.equal(len(gap.OfTopic(w.img, ordersID)[0]), 2)
	failover := promoting(3*size+1, 9*size)
	failover.Promote.Failover = true
	failover.Promote.End = true
	failover.Promote.NextProducerID = 1 << 40
	failover.Promote.FirstSchemaID = 777
	w.accepts(failover)
	left := gap.Range{First: 3*size + 1, End: 9 * size}
	w.equal(gap.OfTopic(w.img, ordersID), gap.Topic{0: {{First: 5, End: 2 * size}, left}, 1: {left}})
	w.equal(mirror.OfTopic(w.img, ordersID).Failover, true)
	w.accepts(mirror.Change{Promote: &mirror.Promotion{NextProducerID: 1, FirstSchemaID: 1}})
	w.responds("pids 1", "from 1099511627776")
	w.equal(gap.FirstSchemaID(w.img), 777)
	w.rejects(creating(mirror.NewTopic{Name: "late", Partitions: 1}), kerr.InvalidRequest, "has ended")
}

func TestPromotedTopicCanBeSealedUntilItIsAdopted(t *testing.T) {
	w := newStandbyWorld(t)
	ids := []model.UUID{ordersID}
	w.accepts(promoting(7, 7))
	promoted := w.stored()
	w.accepts(mirror.Change{Remove: true})
	w.accepts(mirror.Change{ReadOnly: ids})
	w.responds("add orders count=3", "is read-only")
	w.accepts(mirror.Change{Writable: ids})
	w.equal(w.stored(), promoted)
	w.equal(len(mirror.TopicsOf(w.img, "", mirror.Promoted)), 1)

	w.accepts(mirror.Change{ReadOnly: ids})
	failback := rewinding(1, 6, false)
	failback.Define = &mirror.Standby{Name: "dr", SourceID: "west"}
	failback.Adopt = ids
	failback.Create = []mirror.NewTopic{{Name: "orders", SourceID: ordersID, Partitions: 3}}
	w.accepts(failback)
	w.equal(w.stored(), mirror.Partition{Rewind: &mirror.Rewind{Epoch: 2, Offset: 6}, AdoptionEpoch: 2})
	w.equal(len(mirror.TopicsOf(w.img, "dr", mirror.Mirroring)), 1)
	w.accepts(rewinding(2, 5, false))
	w.equal(w.stored().AdoptionEpoch, model.Epoch(2))
}

func TestKafkasRequestsLeaveMirrorsAlone(t *testing.T) {
	w := newStandbyWorld(t)
	w.play(t, "create "+model.StandbyTopic)
	w.responds("delete orders", "ottla standby promote")
	w.responds("delete id=orders", "ottla standby promote")
	w.responds("add orders count=3", "in the source cluster")
	w.responds("delete "+model.StandbyTopic, "ottla standby delete")
	w.responds("config 2:standby:dr set=retention.ms:1", "INVALID_TOPIC")
	w.accepts(mirror.Change{Drop: []model.UUID{ordersID}, Remove: true})
	w.responds("delete "+model.StandbyTopic, "NONE")
}

func TestBrokerWithoutTheFeatureStaysOut(t *testing.T) {
	w := newStandbyWorld(t)
	ids := []model.UUID{ordersID}
	w.responds("register 4", "UNSUPPORTED_VERSION")
	w.accepts(promoting(0, 0))
	w.responds("register 4", "UNSUPPORTED_VERSION")
	second := inEpoch(1)
	second.Partition = 1
	w.accepts(mirror.Change{Rewound: []mirror.PartitionEpoch{inEpoch(1), second}, ReadOnly: ids})
	w.responds("register 4", "UNSUPPORTED_VERSION")
	w.accepts(mirror.Change{Writable: ids})
	w.responds("register 4", "NONE")

	define := mirror.Change{Define: &mirror.Standby{Name: "dr", SourceID: "east"}}
	for _, change := range []mirror.Change{define, {ReadOnly: ids}, creating(orders)} {
		w.rejects(change, kerr.InvalidRequest, "brokers [4]")
	}
	w.play(t, "unregister 4")
	w.c.cfg.Migrating = func() bool { return true }
	w.rejects(define, kerr.InvalidRequest, "ottla migrate finish")
}

func TestReleaseKeepsTheTimeOfThePromotion(t *testing.T) {
	w := newStandbyWorld(t)
	ids := []model.UUID{ordersID}
	w.accepts(promoting(3, 3))
	promoted := mirror.OfTopic(w.img, ordersID)
	w.accepts(mirror.Change{ReadOnly: ids})
	w.accepts(mirror.Change{Writable: ids})
	w.equal(mirror.OfTopic(w.img, ordersID), promoted)

	// An earlier release has made it read-only.
	edit := mirror.NewEdit(w.img)
	edit.SetTopic(ordersID, mirror.Topic{State: mirror.ReadOnly, Standby: "dr", Since: w.now})
	if err := w.commit(Result{Records: edit.Records()}); err != nil {
		t.Fatal(err)
	}
	w.accepts(mirror.Change{Writable: ids})
	standby, _ := mirror.Find(w.img, "dr")
	w.equal(mirror.OfTopic(w.img, ordersID).Since, standby.Created)
}

// undelete brings orders back from all of its replicas.
func (w standbyWorld) undelete(name string) mirror.ChangeResult {
	entry, _ := trash.Find(w.img, ordersID)
	req := &trash.Undelete{Name: name, Deleted: entry.Deleted}
	for b := range w.img.Brokers() {
		copies := []trash.Copy{{Partition: 0}, {Partition: 1}}
		req.Holders = append(req.Holders, trash.Holder{Broker: b.ID, Epoch: b.Epoch, Copies: copies})
	}
	result, _ := w.send(ottlatag.TrashChange, trash.Change{ID: ordersID, Undelete: req})
	return result
}

func TestUndeletedTopicKeepsItsRoleUnlessItWasAMirror(t *testing.T) {
	ids := []model.UUID{ordersID}
	promoted := []mirror.Change{promoting(3, 3)}
	readOnly := []mirror.Change{promoting(3, 3), {ReadOnly: ids}}
	later := time.Date(2100, time.January, 1, 0, 0, 0, 0, time.UTC)
	restart := mirror.Change{Define: &mirror.Standby{Name: "dr", SourceID: "east", Created: later}}
	for name, c := range map[string]struct {
		before    []mirror.Change
		meanwhile mirror.Change
		as        string
		state     mirror.State
		standby   string
	}{
		"dropped":   {before: []mirror.Change{rewinding(0, 3, false), {Drop: ids}}},
		"promoted":  {before: promoted, state: mirror.Promoted, standby: "dr"},
		"read-only": {before: readOnly, state: mirror.ReadOnly, standby: "dr"},
		"restarted": {before: promoted, meanwhile: restart, state: mirror.Promoted},
		"renamed":   {before: promoted, as: "old", state: mirror.Promoted},
		"removed":   {before: promoted, meanwhile: mirror.Change{Remove: true}, state: mirror.Promoted},

		"read-only and restarted": {before: readOnly, meanwhile: restart, state: mirror.ReadOnly},
		"another source": {
			before:    promoted,
			meanwhile: mirror.Change{Define: &mirror.Standby{Name: "dr", SourceID: "north"}},
			state:     mirror.Promoted,
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newStandbyWorld(t)
			for _, change := range c.before {
				w.accepts(change)
			}
			stored := w.stored()
			w.play(t, "delete orders")
			for res := range w.img.Configs() {
				if _, ok := res.TopicID(pseudotopic.Mirror); ok {
					t.Errorf("%v remains", res)
				}
			}
			w.accepts(c.meanwhile)
			w.equal(w.undelete(cmp.Or(c.as, "orders")), mirror.ChangeResult{})
			w.equal(mirror.OfTopic(w.img, ordersID).State, c.state)
			w.equal(mirror.OfTopic(w.img, ordersID).Standby, c.standby)
			w.equal(w.stored(), stored)
		})
	}
}

func TestReadOnlyTopicDoesNotComeBackToABrokerWithoutTheFeature(t *testing.T) {
	w := newStandbyWorld(t)
	w.accepts(promoting(3, 3))
	w.accepts(mirror.Change{ReadOnly: []model.UUID{ordersID}})
	w.play(t, "delete orders")
	w.responds("register 4", "NONE")
	w.equal(strings.Contains(w.undelete("orders").Message, "brokers [4]"), true)
}

func TestMirrorWithTheIDOfADeletedTopicDiscardsItsLogs(t *testing.T) {
	w := newStandbyWorld(t)
	w.c.cfg.Lease = time.Second
	w.accepts(promoting(3, 2*gap.MinSize))
	w.play(t, "delete orders")
	w.rejects(creating(orders), kerr.TopicAlreadyExists, "ottla topic delete orders --erase")
	w.send(ottlatag.TrashChange, trash.Change{ID: ordersID, Erase: true})
	w.rejects(creating(orders), kerr.LeaderNotAvailable, "have not confirmed the deletion")
	for _, id := range []string{"1", "2", "3"} {
		w.play(t, "beat "+id)
	}
	w.accepts(creating(orders))
	w.equal(w.partition(orders0).LeaderEpoch, model.Epoch(2))
	w.equal(w.stored(), mirror.Partition{Rewind: &mirror.Rewind{Epoch: 2, Restart: true}})
	w.equal(len(gap.OfTopic(w.img, ordersID)), 0)

	// The source has created another topic of the name.
	w.accepts(mirror.Change{
		Drop:   []model.UUID{ordersID},
		Erase:  true,
		Create: []mirror.NewTopic{{Name: "orders", SourceID: model.UUID{0xbb}, Partitions: 1}},
	})
	w.equal(trash.Gone(w.img, ordersID), true)
}

func TestMirrorChangeOfTenThousandPartitions(t *testing.T) {
	w := newStandbyWorld(t)
	id := model.UUID{0xbb}
	w.accepts(creating(mirror.NewTopic{Name: "wide", SourceID: id, Partitions: MaxPartitions}))
	handovers := slices.Repeat([]mirror.Handover{{End: 1, Next: 2 * gap.MinSize}}, MaxPartitions)
	topics := []mirror.PromotedTopic{{ID: id, Partitions: handovers}}
	w.accepts(mirror.Change{Promote: &mirror.Promotion{Topics: topics}})
	w.equal(w.partition(model.TopicIDPartition{ID: id, Partition: MaxPartitions - 1}).LeaderEpoch, model.Epoch(1))
	w.equal(len(gap.OfTopic(w.img, id)), MaxPartitions)
}
