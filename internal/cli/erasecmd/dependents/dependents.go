package dependents

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/erasure"
)

// The kinds of dependents, and of their places in a receipt.
const (
	View  erasure.Kind = "view"
	Query erasure.Kind = "query" // a persistent INSERT
	Sink  erasure.Kind = "sink"
	// IcebergSink is the only sink that removes erased records from its system by itself.
	IcebergSink erasure.Kind = "Iceberg sink"
	Mirror      erasure.Kind = "mirror"
	DeadLetters erasure.Kind = "dead-letter topic"
	Application erasure.Kind = "stream application"
	Group       erasure.Kind = "group"
	// DeletedTopic and Runner are places that have the data of a view after its rebuild or its DROP.
	DeletedTopic              = erasure.DeletedTopic
	Runner       erasure.Kind = "SQL runner"
	// Unknown stands for dependents that may exist, but cannot be seen.
	Unknown erasure.Kind = "unknown"
)

// A Dependent has read a topic, or has copies of its records.
type Dependent struct {
	Kind erasure.Kind `json:"kind"`
	Name string       `json:"name"`
	// Topic is the first topic through which it was found. It may itself derive from the searched topics.
	Topic string `json:"topic,omitempty"`
	// System is the kind and the address of the outside system of a sink or mirror, without secrets.
	System string `json:"system,omitempty"`
	// Plan says what an erasure does to the dependent, or what the user must do. It includes System, but not Name.
	Plan string `json:"plan"`
	// Config is that of a connector. It has secrets.
	Config map[string]string `json:"-" show:"-"`

	// copiesTo is a user's topic to which the dependent has written records or rows, or "".
	copiesTo string
	// view is the topic of a view, or "".
	view string
}

// Found is the result of Find.
type Found struct {
	// Dependents has each dependent once, after the dependents through which it derives from the topics.
	Dependents []Dependent `json:"dependents"`
	// Search has the further topics with copies of the records, which the command should search too: dead-letter topics
	// and the targets of persistent INSERTs. It has no topics of views, because views are rebuilt.
	Search []string `json:"search,omitempty"`
	// DeadLetters has the dead-letter topics among those and among the topics of the call.
	DeadLetters []string `json:"-"`
	// Keyed has the topics that are read as tables. If MayLackKeyed is set, others may be read so too.
	Keyed        map[string]KeyedReader `json:"-"`
	MayLackKeyed bool                   `json:"-"`
}

// Find returns everything that derives from some topics, directly or through other dependents. It does not fail: what
// it cannot find out becomes a dependent of the kind Unknown.
func Find(ctx context.Context, a *admin.Client, topics []string) Found {
	c := readCluster(ctx, a)
	c.findLosses(ctx, c.walk(topics))
	found := c.walk(topics)
	found.Dependents = append(found.Dependents, c.unknown...)
	found.Keyed = c.keyedReaders()
	found.MayLackKeyed = slices.ContainsFunc(c.unknown, func(d Dependent) bool { return d.Name != unknownGroups })
	return found
}

// Places returns the lines that the dependents of an erasure add to its receipt. outside has the dependents that Ottla
// can neither correct nor check, such as the systems of sinks. A receipt names them, but does not wait for them.
func Places(ctx context.Context, a *admin.Client, e erasure.Erasure) (places []erasure.Place, outside []Dependent) {
	c := readCluster(ctx, a)
	topics := slices.Sorted(maps.Keys(c.topicsOf(e)))
	found := c.walk(topics)
	c.findLosses(ctx, found)
	places, outside = c.queryPlaces(ctx, e)
	for _, d := range c.unknown {
		if d.Name == unknownGroups { // a group that is known is only named too
			d.Plan = "not checked: " + d.Plan
			outside = append(outside, d)
		} else {
			places = append(places, erasure.Place{Kind: Unknown, Name: d.Name, Pending: d.Plan})
		}
	}
	for _, d := range found.Dependents {
		if d.Kind == DeadLetters {
			d.Plan = "the erasure has none of its records, because none matched or --skip-topic has left it out"
		}
		if d.Kind != View {
			outside = append(outside, d)
		}
	}
	return places, outside
}

// walk follows the readers of some topics, and the topics that the readers write.
func (c *cluster) walk(topics []string) (found Found) {
	queue := slices.Clone(topics)
	seen := map[string]bool{}
	for i := 0; i < len(queue); i++ {
		topic := queue[i]
		for _, d := range slices.Concat(c.queriesOf(topic), c.connectorsOf(topic), c.groupsOf(topic)) {
			key := fmt.Sprint(d.Kind, "/", d.Name, "/", d.System)
			if d.Kind == DeadLetters {
				found.DeadLetters = append(found.DeadLetters, d.Name)
			}
			isSearched := d.Kind == DeadLetters && slices.Contains(topics, d.Name)
			if seen[key] || isSearched {
				continue
			}
			seen[key] = true
			d.Topic = topic
			found.Dependents = append(found.Dependents, d)
			if d.view != "" && !slices.Contains(queue, d.view) {
				queue = append(queue, d.view)
			}
			if c.exists(d.copiesTo) && !slices.Contains(queue, d.copiesTo) {
				queue = append(queue, d.copiesTo)
				found.Search = append(found.Search, d.copiesTo)
			}
		}
	}
	return found
}

// deadLetters returns the dependent for a topic with failed records, or none if the topic does not exist.
func (c *cluster) deadLetters(topic, writer string) []Dependent {
	if !c.exists(topic) {
		return nil
	}
	plan := fmt.Sprintf("it has copies of the records on which %s failed, so the command searches it too", writer)
	return []Dependent{{Kind: DeadLetters, Name: topic, Plan: plan, copiesTo: topic}}
}
