package api

import (
	"log/slog"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// If a client may describe a topic but not delete it, an unknown name must not reach the
// controller, which may already know the topic.
func TestDeletingAnUnknownTopicNeedsPermission(t *testing.T) {
	entry := func(id byte, name string, op acl.Operation) record.Metadata {
		r := record.NewAccessControlEntryRecord()
		r.ID = model.UUID{id}
		r.ResourceType = int8(acl.Topic)
		r.ResourceName = name
		r.PatternType = int8(acl.Literal)
		r.Principal = "User:alice"
		r.Host = "*"
		r.Operation = int8(op)
		r.PermissionType = int8(acl.Allow)
		return r
	}
	img, _, err := image.Empty().Apply(0, 1, []record.Metadata{
		entry(1, "seen", acl.Describe), entry(2, "own", acl.Delete),
	})
	if err != nil {
		t.Fatal(err)
	}
	now := func() *image.Image { return img }
	alice := model.Principal{Type: model.UserPrincipal, Name: "alice"}
	c := call{
		s: &Server{
			cfg: Config{
				Image:        now,
				OnController: true,
				Authorizer:   NewAuthorizer(acl.Config{}, now, slog.New(slog.DiscardHandler)),
			},
		},
		Request: &wire.Request{Key: int16(kmsg.DeleteTopics)},
		sender:  &sender{peer: newPeer(alice, false), host: "10.0.0.1"},
	}
	names := []string{"own", "seen", "hidden"}
	byName := kmsg.NewPtrDeleteTopicsRequest()
	inStructs := kmsg.NewPtrDeleteTopicsRequest()
	byName.TopicNames = names
	for i := range names {
		inStructs.Topics = append(inStructs.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &names[i]})
	}
	for version, req := range map[int]*kmsg.DeleteTopicsRequest{5: byName, 6: inStructs} {
		rejected := c.keepDeletable(req)
		if len(req.TopicNames)+len(req.Topics) != 1 || len(rejected) != 2 {
			t.Fatalf("v%d: %v %v are left, refused %+v", version, req.TopicNames, req.Topics, rejected)
		}
		if got := rejected[0]; *got.Topic != "seen" || got.ErrorCode != kerr.UnknownTopicOrPartition.Code {
			t.Errorf("v%d: one that she may see: %+v", version, got)
		}
		if got := rejected[1]; *got.Topic != "hidden" || got.ErrorCode != kerr.TopicAuthorizationFailed.Code {
			t.Errorf("v%d: one that she may not see: %+v", version, got)
		}
	}
}

// The controller may already know the ID, for example of a topic that is being undeleted.
func TestDeletingAnUnknownTopicIDIsNotForwarded(t *testing.T) {
	req := &kmsg.DeleteTopicsRequest{Version: 6, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: model.UUID{7}}}}
	got := serveWithoutRights(t, call.deleteTopics, req).(*kmsg.DeleteTopicsResponse).Topics
	if len(got) != 1 || got[0].ErrorCode != kerr.UnknownTopicID.Code {
		t.Errorf("results %+v, want UNKNOWN_TOPIC_ID", got)
	}
}
