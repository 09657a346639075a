package topicpolicy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// Rules are the rules of a cluster, the longest prefix first.
type Rules []*Rule

// IsKey reports whether a cluster-wide config holds a rule.
func IsKey(key string) bool {
	_, isPolicy := config.TopicPolicyName(key)
	return isPolicy
}

// ClusterConfigs returns the configs that hold the rules, among others.
func ClusterConfigs(img *image.Image) map[string]string {
	return img.Config(image.ConfigResource{Type: image.BrokerConfig})
}

// Of returns the rules in cluster-wide configs. It skips a rule that is invalid, which Apache Kafka or another release
// may have stored, and returns its error.
func Of(configs map[string]string) (rules Rules, invalid []error) {
	for _, key := range slices.Sorted(maps.Keys(configs)) {
		if !IsKey(key) {
			continue
		}
		if r, err := Parse(key, configs[key]); err != nil {
			invalid = append(invalid, err)
		} else {
			rules = append(rules, r)
		}
	}
	slices.SortStableFunc(rules, func(a, b *Rule) int { return cmp.Compare(len(b.prefix), len(a.prefix)) })
	return rules, invalid
}

// covering returns the rules that apply to a name, the longest prefix first.
func (rules Rules) covering(name string) (found Rules) {
	for _, r := range rules {
		if !strings.HasPrefix(name, r.prefix) {
			continue
		}
		found = append(found, r)
		if !r.inherits {
			break
		}
	}
	return found
}

// CheckChange validates the rules that a change of the cluster-wide configs to next adds or alters. voters are those of
// the quorum, as far as the caller knows them. Removing a rule is always valid.
func CheckChange(img *image.Image, voters []model.NodeID, next map[string]string) error {
	old := ClusterConfigs(img)
	for _, key := range slices.Sorted(maps.Keys(next)) {
		if before, wasSet := old[key]; !IsKey(key) || wasSet && before == next[key] {
			continue
		}
		r, err := Parse(key, next[key])
		if err != nil {
			return err
		}
		if err := checkNodes(img, voters); err != nil {
			return fmt.Errorf("%s cannot be set: %w", key, err)
		}
		all, _ := Of(next)
		for _, other := range all {
			if other.prefix == r.prefix && other.name != r.name {
				return fmt.Errorf("invalid rule in %s: the rule %s has the same prefix; merge the two", key, other.name)
			}
		}
	}
	return nil
}

// checkNodes returns an error unless every node knows rules. A controller of Apache Kafka would not enforce them, and
// such a broker would hide them as secrets, and leave them out of backups.
func checkNodes(img *image.Image, voters []model.NodeID) error {
	if ids := defaults.Lacking(img, voters); len(ids) > 0 {
		return fmt.Errorf("nodes %v would ignore it; migrate or unregister them first", ids)
	}
	if !defaults.Adopted(img) {
		return errors.New("upgrade all nodes first, and finish a migration from Apache Kafka")
	}
	return nil
}
