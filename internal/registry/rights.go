package registry

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/batch"
)

// This file finds the topics of a request's sender, with as few requests to the cluster as it can.

const (
	// maxNamedTopics is the most topics whose rights are requested by name. The brokers log a denial for each one that
	// the sender may not describe, so for more the registry first lists the sender's topics, which logs nothing.
	maxNamedTopics = 16
	searchTime     = 3 * time.Second // of a request for one schema; clients time out after 10 s or more
	sampleTime     = time.Second     // of a list
)

// errSeesAll ends a rule early, because the sender has turned out to be unrestricted.
var errSeesAll = errors.New("the sender may read all schemas")

// An access is the check of one request.
type access struct {
	registry *Registry
	state    *state
	request  *request
	sender   *httpauth.Sender

	client  *kgo.Client // of the sender; nil until it is needed, or if there is none
	release func()
	listed  []listedTopic // nil until it is needed
	// unfinished is set if the time was over before all records of the sender's topics had been searched.
	unfinished bool
}

func (a *access) close() {
	if a.release != nil {
		a.release()
	}
}

func (a *access) seesAll(rights httpauth.Rights) bool {
	return rights.May(kmsg.ACLOperationRead, a.registry.settings.topic)
}

func (a *access) cached(topics []string) httpauth.Rights {
	if a.sender.Cached == nil {
		return httpauth.Rights{}
	}
	return a.sender.Cached(topics)
}

func (a *access) requestRights(topics []string) (httpauth.Rights, error) {
	rights, err := a.sender.Rights(a.request.Context(), topics)
	switch {
	case err != nil:
		return rights, fmt.Errorf("cannot check the caller's rights with the cluster: %w", err)
	case a.seesAll(rights):
		return rights, errSeesAll
	}
	return rights, nil
}

// usesAny reports whether the sender may read or write one of a few topics.
func (a *access) usesAny(topics []string) (bool, error) {
	if len(topics) == 0 || slices.ContainsFunc(topics, a.cached(topics).Uses) {
		return len(topics) > 0, nil
	}
	rights, err := a.requestRights(topics)
	return slices.ContainsFunc(topics, rights.Uses), err
}

// usesSubjects reports whether a topic of the sender is named by one of the subjects, or by one that references them.
func (a *access) usesSubjects(subjects []string) (bool, error) {
	topics := topicsOf(a.state.usersOf(subjects)...)
	if slices.ContainsFunc(topics, a.cached(topics).Uses) {
		return true, nil
	}
	rights, err := a.rightsOn(topics)
	return slices.ContainsFunc(topics, rights.Uses), err
}

// rightsOn returns the sender's rights on any number of topics, and finds out whether it may read the schema topic.
func (a *access) rightsOn(topics []string) (httpauth.Rights, error) {
	wanted := setOf(topics)
	wanted[a.registry.settings.topic] = true
	if len(wanted) <= maxNamedTopics || a.sender.Client == nil {
		return a.requestRights(slices.Collect(maps.Keys(wanted)))
	}
	listed, err := a.list()
	if err != nil {
		return httpauth.Rights{}, err
	}
	topics = nil
	for _, t := range listed {
		if wanted[t.name] {
			topics = append(topics, t.name)
		}
	}
	return a.requestRights(topics)
}

type listedTopic struct {
	name string
	id   [16]byte
}

// list returns the topics that the sender may describe or, if it has no client, those that the registry may.
func (a *access) list() (_ []listedTopic, err error) {
	if a.listed != nil {
		return a.listed, nil
	}
	ctx := a.request.Context()
	cl := a.registry.store().admin
	if a.sender.Client != nil {
		if a.client, a.release, err = a.sender.Client(ctx); err != nil {
			return nil, fmt.Errorf("cannot connect as the caller: %w", err)
		}
		cl = a.client
	}
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, cl)
	if err != nil {
		return nil, fmt.Errorf("cannot list the caller's topics: %w", err)
	}
	a.listed = []listedTopic{}
	for _, t := range resp.Topics {
		if t.Topic != nil && !t.IsInternal {
			a.listed = append(a.listed, listedTopic{name: *t.Topic, id: t.TopicID})
		}
	}
	return a.listed, nil
}

// ownTopics returns the existing topics that the sender may read or write. The topic of the request's subject comes
// first, because it most likely has the ID.
func (a *access) ownTopics() (own []ownTopic, err error) {
	listed, err := a.list()
	if err != nil {
		return nil, err
	}
	var names []string
	for _, t := range listed {
		names = append(names, t.name)
	}
	rights, err := a.requestRights(names)
	if err != nil {
		return nil, err
	}
	hinted := namedTopic(a.request.hint().subject)
	for _, t := range listed {
		if !rights.Uses(t.name) {
			continue
		}
		topic := ownTopic{
			name:     t.name,
			ids:      a.registry.carried.of(t),
			writable: rights.May(kmsg.ACLOperationWrite, t.name),
			client:   a.client,
		}
		if a.client == nil || !rights.May(kmsg.ACLOperationRead, t.name) {
			topic.client = a.registry.store().admin // inside a node, it may read all topics
		}
		own = append(own, topic)
		if t.name == hinted {
			own[0], own[len(own)-1] = topic, own[0]
		}
	}
	return own, nil
}

// carries searches the records of the sender's topics for the ID of one of the versions.
func (a *access) carries(versions []*version) (bool, error) {
	if len(versions) == 0 {
		return false, nil
	}
	topics, err := a.ownTopics()
	if err != nil {
		return false, err
	}
	if !slices.ContainsFunc(versions, func(v *version) bool { return isShared(v.Subject) }) {
		topics = slices.DeleteFunc(topics, func(t ownTopic) bool { return t.writable }) // see proves
	}
	found := func(t ownTopic) bool { return a.anyCarries([]ownTopic{t}, versions) }
	if slices.ContainsFunc(topics, found) {
		return true, nil
	}
	a.unfinished = !search(a.request.Context(), topics, searchTime, found)
	return slices.ContainsFunc(topics, found), nil
}

// sample returns the sender's topics, after it has read the newest and the oldest records of each.
func (a *access) sample() ([]ownTopic, error) {
	topics, err := a.ownTopics()
	search(a.request.Context(), topics, sampleTime, nil)
	return topics, err
}

// anyCarries reports whether the records that have been read of the topics have the ID of one of the versions.
func (a *access) anyCarries(topics []ownTopic, versions []*version) bool {
	for _, t := range topics {
		if slices.ContainsFunc(versions, func(v *version) bool { return a.proves(t, v) }) {
			return true
		}
	}
	return false
}

// proves reports whether a topic's records show that the topic uses a version.
func (a *access) proves(t ownTopic, v *version) bool {
	// A producer can put any ID into its records, so they do not give it the schemas of another topic.
	if t.writable && !isShared(v.Subject) {
		return false
	}
	var byGUID batch.SchemaID
	copy(byGUID.GUID[:], parseGUID(v.GUID))
	if t.ids.has(byGUID) {
		return true
	}
	if !t.ids.has(batch.SchemaID{Number: uint32(v.ID)}) {
		return false
	}
	// A record does not say which context its ID is of. If the topic's own subject has the ID, it is that one's.
	for _, part := range []string{"-key", "-value"} {
		name := parseSubject(t.name+part, "")
		for _, subject := range append(a.state.namesakes(name), name.subject) {
			if own := a.state.versionWithID(subject, v.ID); own != nil {
				return own.schemaID() == v.schemaID()
			}
		}
	}
	return true
}
