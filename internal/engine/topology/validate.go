package topology

import (
	"errors"
	"fmt"
	"strings"
)

// NewLayout runs these checks before anything is created on a cluster. They catch mistakes that would otherwise show up
// late or not at all, such as two stores with one name, which would share a changelog. All problems are reported
// together.

// maxTopicName is Kafka's limit on the length of a topic name.
const maxTopicName = 249

// checkName rejects a name that cannot be part of a topic name.
func checkName(what, name string) error {
	const legal = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	// Trim leaves something exactly if the name has an illegal character.
	if name == "" || len(name) > maxTopicName || strings.Trim(name, legal) != "" {
		return fmt.Errorf("invalid %s name %q: use 1 to 249 letters, digits, '.', '_' and '-'", what, name)
	}
	// An application's name is also the name of its default state directory.
	if name == "." || name == ".." {
		return fmt.Errorf("invalid %s name %q", what, name)
	}
	return nil
}

// CheckOutput rejects a topic name that a record has chosen, if no user topic can have that name. The record's text
// must not steer it into a changelog, or into a topic of the cluster itself.
func (l *Layout) CheckOutput(name string) error {
	if err := checkName("topic", name); err != nil {
		return fmt.Errorf("%w: %w", ErrNoTopic, err)
	}
	if i := l.Index(name); i >= 0 && l.Topics[i].Role != UserRole || strings.HasPrefix(name, "__") {
		return fmt.Errorf("%w: topic %q is internal", ErrNoTopic, name)
	}
	return nil
}

// names is a set in which each name may be defined once.
type names map[string]bool

func (n names) define(what, name string) error {
	if n[name] {
		return fmt.Errorf("duplicate %s name %q", what, name)
	}
	n[name] = true
	return checkName(what, name)
}

// validate returns all problems of a topology, joined into one error.
func validate(id string, t *Topology) error {
	errs := []error{checkName("application", id)}
	if len(t.Subtopologies)+len(t.Globals) == 0 {
		errs = append(errs, errors.New("the topology reads no topic"))
	}

	// Collect the declared names. Global stores and the stores of all sub-topologies share one namespace.
	repartitions := names{}
	stores := names{}
	for _, r := range t.Repartitions {
		errs = append(errs, repartitions.define("repartition", r.Name))
		if r.Partitions < 0 {
			errs = append(errs, fmt.Errorf("repartition %q has a negative partition count", r.Name))
		}
	}
	for _, g := range t.Globals {
		errs = append(errs, stores.define("store", g.Store))
	}

	// An Output serves as the identity of a topic, because a user topic and a repartition may have the same
	// name.
	read := map[Output]bool{}
	written := map[Output]bool{}
	for i, sub := range t.Subtopologies {
		errs = append(errs, validateSub(i, sub, stores))
		for _, in := range sub.Inputs {
			topic := Output{Topic: in.Topic, Internal: in.Internal}
			// The application is one consumer group, which has only one committed offset for each partition.
			if read[topic] {
				errs = append(errs, fmt.Errorf("topic %q is an input more than once", in.Topic))
			}
			read[topic] = true
			if in.Internal && !repartitions[in.Topic] {
				errs = append(errs, fmt.Errorf("unknown repartition %q", in.Topic))
			}
		}
		for _, out := range sub.Outputs {
			written[out] = true
			if out.Internal && !repartitions[out.Topic] {
				errs = append(errs, fmt.Errorf("unknown repartition %q", out.Topic))
			}
		}
	}
	for _, r := range t.Repartitions {
		if topic := (Output{Topic: r.Name, Internal: true}); !read[topic] || !written[topic] {
			errs = append(errs, fmt.Errorf("repartition %q must be both written and read", r.Name))
		}
	}
	return errors.Join(errs...)
}

func validateSub(i int, sub Subtopology, stores names) error {
	var errs []error
	if len(sub.Inputs) == 0 || sub.Open == nil {
		errs = append(errs, fmt.Errorf("sub-topology %d needs an input and an Open function", i))
	}
	for _, s := range sub.Stores {
		errs = append(errs, stores.define("store", s.Name))
		if (s.ChangelogKey == nil) != (s.LocalKey == nil) {
			errs = append(errs, fmt.Errorf("store %q needs both ChangelogKey and LocalKey, or neither", s.Name))
		}
		for _, in := range s.Inputs {
			if in < 0 || in >= len(sub.Inputs) {
				errs = append(errs, fmt.Errorf("sub-topology %d has no input %d for store %q", i, in, s.Name))
			}
		}
	}
	for _, group := range sub.Copartitioned {
		for _, in := range group {
			if in < 0 || in >= len(sub.Inputs) {
				errs = append(errs, fmt.Errorf("sub-topology %d has no input %d to co-partition", i, in))
			}
		}
	}
	return errors.Join(errs...)
}
