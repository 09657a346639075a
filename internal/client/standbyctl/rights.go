package standbyctl

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
)

// checkReadable fails unless the command's logins may read some topics in both clusters, as a reversal must. A cluster
// does not list the topics that a login may not describe, so a survey would find nothing to reverse and report success.
func (p *Pair) checkReadable(ctx context.Context, topics []string) error {
	if len(topics) == 0 {
		return nil // the request would be for all topics
	}
	if err := p.Standby.checkReadable(ctx, topics); err != nil {
		return err
	}
	return p.Source.checkReadable(ctx, topics)
}

func (c *Cluster) checkReadable(ctx context.Context, topics []string) error {
	req := admin.MetadataRequest(topics)
	req.IncludeTopicAuthorizedOperations = true
	_, err := request(ctx, c, 0, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		resp, err := req.RequestWith(ctx, admin.AnyBroker(c.client))
		if err != nil {
			return nil, err
		}
		for _, t := range resp.Topics {
			lacksRead := t.ErrorCode == 0 && t.AuthorizedOperations&(1<<kmsg.ACLOperationRead) == 0
			if lacksRead || t.ErrorCode == kerr.TopicAuthorizationFailed.Code {
				return nil, fmt.Errorf(
					"your login lacks the right Read on topic %s; the command needs that on all its "+
						"topics, to compare the clusters", *t.Topic)
			}
		}
		return resp, nil
	})
	return err
}
