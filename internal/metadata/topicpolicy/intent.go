package topicpolicy

import (
	"encoding/json"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/balance"
)

// An Intent asks the controller to judge a request as one step of a larger task. The controller obeys Copies and Changes
// only for a client with Alter or AlterConfigs on the cluster, which could also remove the rules.
type Intent struct {
	// Copies means that the request gives a topic the layout that it has in a backup or in another cluster. No rule applies.
	Copies bool `json:"copies,omitempty"`
	// Changes has the configs that the client is about to change. The request is judged by the rules, defaults and
	// overrides that result from them.
	Changes []ConfigChange `json:"changes,omitempty"`
	// Partitions has the topics that the client's earlier validations have created or grown, with their new numbers of
	// partitions, or -1 for the default. They count against the budgets. That admits nothing more, so it needs no right.
	Partitions map[string]int32 `json:"partitions,omitempty"`
}

// A ConfigChange sets a config or, without a value, removes it.
type ConfigChange struct {
	// Type and Name are those of the resource in IncrementalAlterConfigs.
	Type  int8    `json:"type"`
	Name  string  `json:"name"`
	Key   string  `json:"key"`
	Value *string `json:"value"`
}

// AddTo adds the intent to the tagged fields of a request.
func (i Intent) AddTo(tags balance.Tags) {
	value, _ := json.Marshal(i) // cannot fail for these types
	tags.Set(ottlatag.PolicyIntent, value)
}

// ReadIntent returns the intent of a request. found is false if it has none, or one that is malformed.
func ReadIntent(tags balance.Tags) (i Intent, found bool) {
	tags.Each(func(tag uint32, value []byte) {
		if tag == ottlatag.PolicyIntent {
			found = json.Unmarshal(value, &i) == nil
		}
	})
	return i, found
}
