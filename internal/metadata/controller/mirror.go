package controller

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A standby copies topics from a source cluster into mirror topics, which clients cannot write until they are promoted
// (package mirror). One action on a standby can need many metadata changes. A failover, for example, makes every mirror
// writable, records where each partition's copy ends, and raises the producer IDs. If it stopped halfway, some topics
// would accept writes while others were still mirrors.
//
// A broker therefore sends the whole action as one mirror.Change, and this file turns it into one Result, or rejects
// all of it. It also has the steps that define and remove a standby. The other steps are in mirror_topic.go,
// mirror_partition.go and mirror_hold.go.

// mirrorChange is the working state for one mirror.Change. The change runs in steps, one for each field. Each step sees
// a private image that includes the records of the earlier steps.
type mirrorChange struct {
	mirror.Change
	c *Controller
	// env has the image and the next offset after recs.
	env  Env
	recs []record.Metadata
	// before is the image from before the first step. The request's leader epochs are checked against it, because a
	// step may raise them.
	before *image.Image
	// dropped has the topics that recs delete.
	dropped []*image.Topic

	// The pending changes of the current step: mirror states, gaps (offset ranges that a failover or restore has
	// skipped), and all other records.
	edit  *mirror.Edit
	gaps  map[model.UUID]gap.Topic
	added []record.Metadata
}

// changeMirror handles a mirror.Change.
func (c *Controller) changeMirror(env Env, value []byte) Result {
	m := &mirrorChange{c: c, env: env, before: env.Image}
	if e := m.run(value); e != nil {
		rejected := mirror.ChangeResult{Code: e.code, Message: e.text}
		return Result{Response: taggedResponse(ottlatag.MirrorChange, rejected)}
	}
	result := Result{Response: taggedResponse(ottlatag.MirrorChange, mirror.ChangeResult{})}
	if m.ValidateOnly {
		return result
	}
	// The controller's in-memory state changes only here, once the whole request is accepted.
	c.noteDeletions(env, m.dropped, m.recs)
	result.Records = m.recs
	return result
}

// run decodes the request and runs all steps. A step whose field is empty does nothing.
func (m *mirrorChange) run(value []byte) *apiError {
	if err := json.Unmarshal(value, &m.Change); err != nil {
		return reject(kerr.InvalidRequest, "malformed request for a standby: %v", err)
	}
	if m.Standby == "" && m.Define != nil {
		m.Standby = m.Define.Name
	}
	steps := []func() *apiError{
		m.define, m.drop, m.adopt, m.discard, m.create, // create follows adopt: an adopted topic may need more partitions
		m.policies, m.replaceGaps, m.rewind, m.stop, m.clearRewinds, m.promote, m.inexact, m.lost,
		m.remove, m.readOnly, m.writable,
	}
	for _, step := range steps {
		m.edit = mirror.NewEdit(m.env.Image)
		m.gaps = map[model.UUID]gap.Topic{}
		m.added = nil
		if e := step(); e != nil {
			return e
		}
		if e := m.finishStep(); e != nil {
			return e
		}
	}
	return nil
}

// finishStep applies the changes of a step. States and gaps come first, so that no broker sees a new topic or a new
// leader epoch without them.
func (m *mirrorChange) finishStep() *apiError {
	recs := m.edit.Records()
	for _, id := range slices.SortedFunc(maps.Keys(m.gaps), model.UUID.Compare) {
		recs = append(recs, m.gaps[id].Replace(m.env.Image, id)...)
	}
	recs = append(recs, m.added...)
	if len(recs) == 0 {
		return nil
	}
	img, _, err := m.env.Image.Apply(m.env.Next, m.env.Image.Epoch(), recs)
	if err != nil {
		return reject(kerr.InvalidRequest, "contradictory request for a standby: %v", err)
	}
	m.recs = append(m.recs, recs...)
	m.env.Image = img
	m.env.Next += model.Offset(len(recs))
	return nil
}

// gapsOf returns the gaps of a topic for the step to change.
func (m *mirrorChange) gapsOf(id model.UUID) gap.Topic {
	if m.gaps[id] == nil {
		m.gaps[id] = gap.Topic{}
		maps.Copy(m.gaps[id], gap.OfTopic(m.env.Image, id))
	}
	return m.gaps[id]
}

// checkSupport returns an error if some broker would ignore that a topic is a mirror or read-only, or if the cluster
// may still return to Apache Kafka, which would ignore it too.
func (m *mirrorChange) checkSupport() *apiError {
	if m.c.migrating() {
		return reject(kerr.InvalidRequest, "Standbys cannot be used yet. %s", finishMigrationFirst)
	}
	if ids := m.env.Image.BrokersWithout(mirror.Feature); len(ids) > 0 {
		return reject(kerr.InvalidRequest, "brokers %v run Apache Kafka, and would "+
			"accept writes to standby and read-only topics; migrate or unregister them first", ids)
	}
	return nil
}

func (m *mirrorChange) standby() (mirror.Standby, *apiError) {
	s, found := mirror.Find(m.env.Image, m.Standby)
	if !found {
		return s, reject(kerr.ResourceNotFound, "there is no standby %q", m.Standby)
	}
	return s, nil
}

// activeStandby returns the standby if it can get more topics.
func (m *mirrorChange) activeStandby() (mirror.Standby, *apiError) {
	s, e := m.standby()
	if e != nil {
		return s, e
	}
	if s.Ended {
		return s, reject(kerr.InvalidRequest, "standby %q has ended, because its topics were promoted", s.Name)
	}
	return s, m.checkSupport()
}

// define creates a standby, or replaces its definition.
func (m *mirrorChange) define() *apiError {
	if m.Define == nil {
		return nil
	}
	s := *m.Define
	if e := m.checkDefinition(s); e != nil {
		return e
	}
	old, exists := mirror.Find(m.env.Image, s.Name)
	switch {
	case exists && old.SourceID != s.SourceID:
		if e := m.release("get another source"); e != nil {
			return e
		}
	case exists && s.Created.IsZero():
		s.Created = old.Created
	}
	if s.Created.IsZero() {
		s.Created = m.env.Now.UTC()
	}
	m.edit.SetStandby(s)
	return nil
}

func (m *mirrorChange) checkDefinition(s mirror.Standby) *apiError {
	switch {
	case model.CheckTopicName(s.Name) != nil:
		return reject(kerr.InvalidRequest,
			"invalid standby name %.300q: as for a topic, use letters, digits, '.', '_' and '-'", s.Name)
	case s.Name != m.Standby:
		return reject(kerr.InvalidRequest, "the request for standby %q defines %q", m.Standby, s.Name)
	case s.ReplicationFactor < 0:
		return reject(kerr.InvalidReplicationFactor, "the replication factor of a standby must not be negative")
	}
	for _, key := range slices.Sorted(maps.Keys(s.TopicConfigs)) {
		if err := m.c.checkKey(image.ConfigResource{Type: image.TopicConfig}, key, s.TopicConfigs[key]); err != nil {
			return reject(kerr.InvalidConfig, "%s", config.Reply(err))
		}
	}
	if s.Ended {
		if e := m.checkNoMirrors("end"); e != nil {
			return e
		}
	}
	return m.checkSupport()
}

// remove deletes the standby's definition. It fails while the standby has mirror topics.
func (m *mirrorChange) remove() *apiError {
	if !m.Remove {
		return nil
	}
	m.edit.RemoveStandby(m.Standby)
	return m.release("be deleted")
}

// release removes the standby's name from its promoted topics, so that a later standby with that name does not take
// them for its own. The partitions keep their mirror.Rewind and mirror.Handover, because their replicas may not have
// carried them out yet. release fails if mirror topics remain; action completes the error message.
func (m *mirrorChange) release(action string) *apiError {
	for t := range m.env.Image.Topics() {
		if state := mirror.OfTopic(m.env.Image, t.ID); state.State != "" && state.Standby == m.Standby {
			state.Standby = ""
			m.edit.SetTopic(t.ID, state)
		}
	}
	return m.checkNoMirrors(action)
}

// checkNoMirrors returns an error if the standby still has mirror topics. Topics that the current step has promoted do
// not count.
func (m *mirrorChange) checkNoMirrors(action string) *apiError {
	const shown = 5
	var names []string
	for _, t := range mirror.TopicsOf(m.env.Image, m.Standby, mirror.Mirroring) {
		if len(names) < shown && m.edit.Topic(t.ID).State == mirror.Mirroring {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return reject(kerr.InvalidRequest, "standby %q cannot %s while it has standby topics, such as %s; "+
		"promote or delete them first", m.Standby, action, strings.Join(names, ", "))
}
