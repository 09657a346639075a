package standby

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// login is the handler of standbyop.Login, which replaces only the properties with which a standby connects to its
// source.
//
// Say the password is rotated after all topics have been promoted. The standby still needs to log in, to detect late
// writes to the source, but a full Create would try to start it again. login leaves the rest of the definition as it
// is. It stores the new properties only after it has tried them, so a typo cannot break a working standby.
func (s *Service) login(ctx context.Context, req standbyop.CreateRequest) (standbyop.CreatePlan, error) {
	plan := standbyop.CreatePlan{Exists: true, Topics: []standbyop.PlannedTopic{}, Groups: []string{}}
	c, stored, err := s.find(req.Standby.Name)
	if err != nil {
		return plan, err
	}
	def := stored
	def.Client = req.Standby.Client
	source, closeSource, err := s.connectUntil(ctx, def)
	if err != nil {
		return plan, invalidf("%v", err)
	}
	defer closeSource()
	plan.SourceID = def.SourceID
	plan.Problems = loginProblems(ctx, source, def, c.topics())
	if !req.Execute || len(plan.Problems) > 0 {
		return plan, nil
	}
	// preempt interrupts the background work, and fails if the definition is no longer equal to stored. Otherwise this
	// request could undo a concurrent change.
	return plan, c.preempt(ctx, stored, func(ctx context.Context) error {
		return c.change(ctx, mirror.Change{Define: &def})
	})
}

// loginProblems returns the reasons why a client is not fit for the standby. It must reach the same cluster, and needs
// Read on the topics that are copied, but only Describe on the promoted topics.
func loginProblems(ctx context.Context, source *kgo.Client, def mirror.Standby, topics []topic) (problems []string) {
	described, err := describeSourceOf(ctx, source, def, topics)
	if err != nil {
		return []string{err.Error()}
	}
	var copied []sourceTopic
	// isFollowing selects the mirrors whose topics the source has not deleted.
	for _, t := range where(topics, topic.isFollowing) {
		copied = append(copied, described.topics[t.name])
	}
	denied, err := unreadable(ctx, source, copied)
	if err != nil {
		return []string{err.Error()}
	}
	for _, t := range topics {
		switch {
		case t.isDeletedAtSource(): // the source has deleted it, perhaps with its ACLs
		case denied[t.name] != nil:
			problems = append(problems, fmt.Sprintf("topic %s: %s", t.name, readDenied))
		case errclass.Denied(described.topics[t.name].err):
			problems = append(problems, fmt.Sprintf("topic %s: the source denies the right Describe on it", t.name))
		}
	}
	return problems
}
