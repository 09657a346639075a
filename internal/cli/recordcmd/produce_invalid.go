package recordcmd

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
)

// explainInvalid adds the cause and the remedy to an INVALID_RECORD.
func explainInvalid(ctx context.Context, client *kgo.Client, topic string, err error) error {
	configs, _ := admin.ConfigValues(ctx, client, admin.TopicResource(topic)) // they only narrow down the cause
	return admin.ExplainInvalidRecord(err, topic, configs, admin.RecordRemedies{
		Schema:  "use --PART-as registry",
		Subject: "use --PART-as registry:SUBJECT",
		Key:     "set them with --key or --separator",
	})
}
