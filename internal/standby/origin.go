package standby

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// A switch-over promises to lose nothing, and concludes that from a source whose offsets have stopped moving. This file
// rejects it in two cases that the offsets do not show:
//
//   - The source's topic is itself a mirror. If A is copied to B, and B to this cluster, B can look idle while A still
//     accepts writes.
//   - The source had deleted a topic, which stopped its mirror, and has the topic again. The switch-over does not read
//     the offsets of deleted topics, so it would miss the new records.

// statesAt returns whether the topics are mirrors, read-only or promoted in the source. The result is empty unless the
// source is Ottla.
func statesAt(ctx context.Context, source *kgo.Client, topics []topic) (states standbyop.StatesResponse, err error) {
	if len(topics) == 0 {
		return states, nil // the request would be for all topics
	}
	req := standbyop.StatesRequest{Topics: namesOf(topics)}
	states, err = operation.Call[standbyop.StatesResponse](ctx, source, standbyop.States, req)
	// Another kind of source, such as Apache Kafka, lacks the operation, and has no such states.
	if errors.Is(err, operation.ErrUnsupported) || errclass.Unsupported(err) {
		return states, nil
	}
	return states, err
}

// startOriginCheck runs checkOrigin while the caller reads the source, so that it adds no round trip. The returned
// function waits for the result.
func (p *promotion) startOriginCheck(ctx context.Context) func() (rejection string, _ error) {
	var rejection string
	var err error
	mirrors := p.mirrors()
	check := startTask(ctx, func(ctx context.Context) { rejection, err = p.checkOrigin(ctx, mirrors) })
	return func() (string, error) {
		<-check.done
		check.cancel()
		return rejection, err
	}
}

// checkOrigin returns why the mirrors may lack records even if the source is idle, or "".
func (w *work) checkOrigin(ctx context.Context, mirrors []topic) (rejection string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	states, err := statesAt(ctx, w.source, mirrors)
	if err != nil {
		return "", fmt.Errorf("the source does not report the states of its topics: %w", err)
	}
	// A mirror of this cluster does not count. Right after the roles were reversed, a broker of the source may not have
	// seen yet that the topic is promoted there.
	relayed := where(mirrors, func(t topic) bool {
		return states.Topics[t.name].State == mirror.Mirroring && states.Sources[t.name] != w.cfg.Node.ClusterID()
	})
	if len(relayed) > 0 {
		return fmt.Sprintf("the source copies %s from another cluster, whose writes a switch-over cannot stop; "+
			"promote the topics in the source first, or if that cluster is lost, run `ottla standby failover`",
			listed(namesOf(relayed))), nil
	}

	// Look for deleted topics that have come back.
	orphans := where(mirrors, topic.isDeletedAtSource)
	if len(orphans) == 0 {
		// Without names, describeSource would request all topics.
		return "", nil
	}
	source, err := describeSource(ctx, w.source, namesOf(orphans)...)
	if err != nil {
		return "", err
	}
	back := where(orphans, func(t topic) bool {
		theirs := source.topics[t.name]
		return !theirs.isDeleted() && !errclass.Denied(theirs.err) // the ACLs of a deleted topic may be gone too
	})
	if len(back) > 0 {
		return fmt.Sprintf("the source has %s again, but the copy stopped at the deletion; run `ottla standby resync` "+
			"to follow the source, or `ottla standby failover --keep-all` to keep the copy", listed(namesOf(back))), nil
	}
	return "", nil
}
