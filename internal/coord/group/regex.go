package group

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/coord"
)

// maxPatterns is the maximum number of distinct regular expressions in one group.
const maxPatterns = 256

// lookupPause is the minimum time between two resolutions of a group's regular expressions. The
// value is Kafka's.
const lookupPause = 10 * time.Second

// The resolution of regular expressions runs in short steps (slices), between which the shard
// handles other requests. Work is measured in the unit of coord.Pattern.Work. A slice ends after
// lookupSlice units, about a millisecond, plus the one match that was in progress. A lookup that
// has used lookupBurst units pauses after each further slice, so that it uses only a small part of
// a core however expensive its expressions are.
const (
	lookupSlice = 100_000
	lookupBurst = 100_000_000
	lookupRest  = 20 * time.Millisecond
	topicWork   = 10 // cost of visiting one topic
)

// checkRegex returns an error if a regular expression is invalid or exceeds the limits.
func checkRegex(text string) *rejection {
	if _, err := coord.ParsePattern(text); err != nil {
		return reject(kerr.InvalidRegularExpression, "SubscribedTopicRegex %v.", err)
	}
	return nil
}

// lookup resolves a group's regular expression subscriptions to topic names, in short steps
// (slices). It is soft state, and restarts after a failover.
type lookup struct {
	sender  coord.Client // client whose heartbeat started the lookup; as in Kafka, only topics that the client may describe can match
	regexes []string     // ascending
	found   [][]string
	version int64 // metadata offset when the lookup started

	at      int            // index of the expression in progress
	pattern *coord.Pattern // the compiled expression in progress; nil until it is compiled
	from    string         // resume at the first topic name at or after this one
	work    int            // total work of all slices so far
}

func newLookup(sender coord.Client, regexes []string, version int64) *lookup {
	return &lookup{sender: sender, regexes: regexes, found: make([][]string, len(regexes)), version: version}
}

// patternsAfter updates the group's regular expressions for a member change. updated reports that
// the member's expression changed, and resolved that the topics matching the new one are already
// known.
func (op *operation) patternsAfter(c *consumer, ch change) (updated, resolved bool, err *rejection) {
	was := ""
	now := ch.now.regex
	if len(ch.removed) > 0 {
		was = ch.removed[0].regex
	}
	needs := false
	if updated = was != now; updated {
		if was != "" && c.regexes[was] == 1 {
			op.tombstonePattern(was)
		}
		_, known := c.patterns[now]
		switch {
		case now == "":
			resolved = true
		case c.regexes[now] == 0:
			if err := checkRegex(now); err != nil {
				return false, false, err
			}
			if len(c.regexes) >= maxPatterns {
				return false, false, reject(kerr.InvalidRegularExpression,
					"Too many regular expressions: the group already has %d distinct ones.", len(c.regexes))
			}
			needs = true
		default:
			resolved = known
		}
	}
	if needs || len(c.regexes) > 0 {
		op.mayLookUp(c, ch, needs)
	}
	return updated, resolved, nil
}

// mayLookUp starts resolving the group's regular expressions if that is due: an expression is new,
// a topic was created, or the refresh interval has elapsed.
func (op *operation) mayLookUp(c *consumer, ch change, needs bool) {
	last := int64(math.MinInt64)
	version := int64(0)
	for _, p := range c.patterns {
		last = p.at
		version = p.version
		break
	}
	now := op.Now.UnixMilli()
	if last > now { // the timestamp was written by a coordinator whose clock was ahead
		last = math.MinInt64
	}
	if op.soft.lookup != nil || last > now-lookupPause.Milliseconds() {
		return
	}
	regexes := slices.Sorted(maps.Keys(ch.after(c.regexes, regexOf)))
	due := needs || len(regexes) != len(c.patterns) || version < int64(op.m.topicsAt) ||
		last <= now-op.m.cfg.RegexRefresh.Milliseconds()
	if !due || len(regexes) == 0 {
		return
	}
	op.soft.lookup = newLookup(op.sender, regexes, int64(op.Image.Offset()))
	op.timer(lookupTimer(op.g.id), 0)
}

// lookUp runs one step of resolving a group's regular expressions, and records the result after the
// last step.
func (op *operation) lookUp() {
	c := op.g.consumer
	if c == nil || c.lookup == nil {
		return
	}
	l := c.lookup
	for until := l.work + lookupSlice; l.at < len(l.regexes); l.at, l.pattern, l.from = l.at+1, nil, "" {
		if l.work < until && op.matchTopics(l, until) {
			continue
		}
		rest := time.Duration(0)
		if l.work > lookupBurst {
			rest = lookupRest
		}
		op.timer(lookupTimer(op.g.id), rest)
		return
	}
	c.lookup = nil
	op.foundPatterns(c, l)
}

// matchTopics continues with the lookup's current expression until the work reaches a limit.
// It reports whether all topics have been matched.
func (op *operation) matchTopics(l *lookup, until int) bool {
	if l.pattern == nil {
		var err error
		if l.pattern, err = coord.ParsePattern(l.regexes[l.at]); err != nil {
			return true // another broker accepted this expression, but it does not compile here, so it matches nothing
		}
	}
	p := l.pattern
	defer func() {
		l.work = l.work + p.Work
		p.Work = 0
	}()
	for t := range op.Image.TopicsFrom(l.from) {
		if l.work+p.Work >= until {
			l.from = t.Name
			return false
		}
		p.Work += topicWork
		canDescribe := op.m.cfg.CanDescribe
		if p.MatchString(t.Name) && (canDescribe == nil || canDescribe(l.sender, t.Name)) {
			l.found[l.at] = append(l.found[l.at], t.Name)
		}
	}
	return true
}

// foundPatterns records the result of a lookup. It increments the group epoch if the matching
// topics have changed.
func (op *operation) foundPatterns(c *consumer, l *lookup) {
	patterns := maps.Clone(c.patterns)
	bump := false
	for i, regex := range l.regexes {
		if c.regexes[regex] == 0 {
			continue // no member uses it any more
		}
		p := pattern{topics: l.found[i], version: l.version, at: op.Now.UnixMilli()}
		bump = bump || !slices.Equal(p.topics, c.patterns[regex].topics)
		patterns[regex] = p
		op.writePattern(regex, p)
	}
	hash := op.m.topicsHash(op.Image, c.topicsAfter(change{}, patterns))
	if bump || hash != c.hash {
		op.writeEpoch(c.epoch+1, hash)
		c.stale = false
	}
}

// rejection is an error code with an error message for the client.
type rejection struct {
	*kerr.Error
	message string
}

func reject(err *kerr.Error, format string, args ...any) *rejection {
	return &rejection{err, fmt.Sprintf(format, args...)}
}
