package standby

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/standby/settings"
	"ottla.dev/ottla/internal/sys/retry"
)

// The last records of a switch-over may need a schema, and their clients an ACL, that the standby has not seen yet. So it
// waits for a synchronization of the settings that has begun after those records were written. The background work runs
// that, because it can take longer than a request may.

const (
	// syncWait is how long one request waits for the settings, and syncPoll how often it checks them.
	syncWait = 3 * time.Second
	syncPoll = 10 * time.Millisecond
	// requestLifetime is how long a demand waits for the next request. A later one is from another command.
	requestLifetime = 20 * time.Second
	// syncAttempts is how often a switch-over tries to copy the settings that it can do without.
	syncAttempts = 3
)

// syncs is what a switch-over needs to know about the synchronizations of the settings.
type syncs struct {
	// begun is the number of the latest one, and ended that of the one whose result has been observed.
	begun, ended int
	// progress is how far the latest one is. It is empty before its first long step.
	progress string
	// demands has those of the switch-overs, by their patterns of topics.
	requests map[string]syncRequest
}

func (s *syncs) begin() {
	s.begun++
	s.progress = ""
}

// A demand is a switch-over's need for a synchronization.
type syncRequest struct {
	// after is the state that the source already had when the demand was made.
	after *checkpoint.Checkpoint
	// first and next are the numbers of the first synchronization that has begun since, and of the one to wait for.
	first, next int
	renewed     time.Time
}

func (c *coordinator) noteProgress(step string, done, total int) {
	c.observe(func(o *observations) { o.syncs.progress = fmt.Sprintf("%s, %d of %d", step, done, total) })
}

// changeSyncRequest changes the demand of the request, which is zero if there is none or it has expired.
func (p *promotion) changeSyncRequest(change func(d *syncRequest, begun int)) (d syncRequest) {
	key := strings.Join(p.req.Topics, "\n")
	p.observe(func(o *observations) {
		requests := map[string]syncRequest{}
		maps.Copy(requests, o.syncs.requests)
		maps.DeleteFunc(requests, func(_ string, d syncRequest) bool { return time.Since(d.renewed) > requestLifetime })
		d = requests[key]
		change(&d, o.syncs.begun)
		d.renewed = time.Now()
		requests[key] = d
		o.syncs.requests = requests
	})
	return d
}

// requestSync makes sure that a synchronization begins, or has begun, after some topics had a state at the source.
func (p *promotion) requestSync(state *checkpoint.Checkpoint, topics []topic) syncRequest {
	return p.changeSyncRequest(func(d *syncRequest, begun int) {
		if d.first == 0 || len(topics) > 0 && !d.after.Equal(state, idsOf(topics)) {
			*d = syncRequest{after: state, first: begun + 1, next: begun + 1}
			p.settingsDue.Raise()
		}
	})
}

// beginLastSync lets the synchronization run during the second reading of the source, if there has been a first.
func (p *promotion) beginLastSync(topics []topic) {
	if first := p.observed().quietState; first != nil && p.req.Execute {
		p.requestSync(first, topics)
	}
}

// awaitLastSync returns nothing if the settings allow the promotion of topics with a final state, and otherwise what to
// wait for.
func (p *promotion) awaitLastSync(ctx context.Context, final *checkpoint.Checkpoint, topics []topic) []string {
	if !p.req.Execute {
		return nil
	}
	deadline := time.Now().Add(syncWait)
	for {
		d := p.requestSync(final, topics)
		seen := p.observed()
		if seen.syncs.ended >= d.next {
			blockers := seen.blockers()
			isLastAttempt := seen.syncs.ended-d.first+1 >= syncAttempts
			if len(blockers) > 0 || len(seen.settings.Problems) == 0 || isLastAttempt {
				p.changeSyncRequest(func(d *syncRequest, _ int) { *d = syncRequest{} })
				return blockers
			}
			p.changeSyncRequest(func(d *syncRequest, _ int) { d.next = seen.syncs.ended + 1 })
			p.settingsDue.Raise()
		}
		if time.Now().After(deadline) || retry.Sleep(ctx, syncPoll) != nil {
			waiting := "the settings are being copied"
			if seen.syncs.progress != "" {
				waiting += ": " + seen.syncs.progress
			}
			return append(seen.blockers(), waiting)
		}
	}
}

// blockers returns why the last synchronization does not allow a switch-over.
func (o observations) blockers() []string {
	if o.settingsErr != nil {
		return []string{"the settings have not been copied: " + o.settingsErr.Error()}
	}
	return distinct(o.settings.Blockers)
}

// leavesMirrors reports whether the standby has mirror topics after the promotion.
func (p *promotion) leavesMirrors() bool {
	return len(where(p.topics(), topic.isMirror)) > len(p.mirrors())
}

// importWarnings returns what the applications that move before the others must know about the schema registry.
func (p *promotion) importWarnings() []string {
	if len(p.def.Registry) == 0 || p.ends() || !p.leavesMirrors() {
		return nil
	}
	return []string{"this cluster's schema registry stays in IMPORT mode, and rejects new schemas, " +
		"until the last mirror topic is promoted"}
}

// denialWarnings returns the warning that a synchronization has about denials without effect, if none has read the
// source's ACLs. That is so for a coordinator that has started after the source was lost.
func (p *promotion) denialWarnings() []string {
	if p.observed().settings.ACLs > 0 {
		return nil
	}
	return settings.DenialWarnings(p.localACLs())
}

// skipSourceIDs keeps this cluster's registry from assigning the IDs that the source's has or will have: mirrored records
// can have some that were not copied, and a standby that gets another mirror imports more. The promotion that ends a
// standby has set the first ID itself.
func (c *coordinator) skipSourceIDs(ctx context.Context) error {
	return c.write(ctx, func(ctx context.Context) error {
		if def, _ := mirror.Find(c.broker.Image(), c.name); def.Ended {
			return nil
		}
		order := mirror.Promotion{FirstSchemaID: int(gap.LeapBeyond(nil, c.broker.Clock().Latest()).SchemaID)}
		return c.change(ctx, mirror.Change{Promote: &order})
	})
}
