package node_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

func TestOffsetFetchListsUnknownTopicIDsLast(t *testing.T) {
	c := start(t, nil, map[string]string{"offsets.topic.num.partitions": "1"}).dial()
	known := c.create("t", 1)
	unknown := [16]byte{9}
	req := &kmsg.OffsetFetchRequest{
		Groups: []kmsg.OffsetFetchRequestGroup{
			{Group: "g", MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{
				{TopicID: unknown, Partitions: []int32{0}}, {TopicID: known, Partitions: []int32{0}},
			}},
		},
	}
	var got kmsg.OffsetFetchResponseGroup
	wait.Until(t, "the coordinator", func() bool {
		do[*kmsg.FindCoordinatorResponse](c, &kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"g"}}, 4)
		got = do[*kmsg.OffsetFetchResponse](c, req, 10).Groups[0]
		return got.ErrorCode == 0
	})
	if len(got.Topics) != 2 || got.Topics[0].TopicID != known ||
		got.Topics[1].Partitions[0].ErrorCode != kerr.UnknownTopicID.Code {
		t.Errorf("%+v", got.Topics)
	}
}

// Scripts and tools match these Apache Kafka messages.
func TestErrorsHaveKafkasWording(t *testing.T) {
	c := start(t, nil, nil).dial()
	create := func(name, key, value string) *string {
		topic := kmsg.CreateTopicsRequestTopic{
			Topic:             name,
			NumPartitions:     1,
			ReplicationFactor: 1,
			Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: key, Value: &value}},
		}
		return do[*kmsg.CreateTopicsResponse](
			c, &kmsg.CreateTopicsRequest{TimeoutMillis: 30000, Topics: []kmsg.CreateTopicsRequestTopic{topic}}, 7,
		).Topics[0].ErrorMessage
	}
	describe := &kmsg.DescribeACLsRequest{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1}
	remove := &kmsg.DeleteACLsRequest{
		Filters: []kmsg.DeleteACLsRequestFilter{
			{ResourceType: 1, ResourcePatternType: 1, Operation: 1, PermissionType: 1},
		},
	}
	for want, got := range map[string]*string{
		"No Authorizer is configured on the broker":                    do[*kmsg.DescribeACLsResponse](c, describe, 3).ErrorMessage,
		"No Authorizer is configured.":                                 do[*kmsg.DeleteACLsResponse](c, remove, 3).Results[0].ErrorMessage,
		"Topic name is invalid: 'a b' contains one or more characters": create("a b", "retention.ms", "1"),
		"Invalid value shred for configuration cleanup.policy: String must be one of: compact, delete": create("t",
			"cleanup.policy", "shred"),
		"Invalid value 0 for configuration compression.gzip.level: ":                create("t", "compression.gzip.level", "0"),
		"Unknown topic config name: no.such":                                        create("t", "no.such", "1"),
		"Invalid value x for configuration retention.ms: Not a number of type LONG": create("t", "retention.ms", "x"),
	} {
		if got == nil {
			t.Errorf("no message, want %q", want)
		} else if !strings.HasPrefix(*got, want) {
			t.Errorf("%q, want %q", *got, want)
		}
	}
}
