package footprint

import (
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/text/human"
)

// A Growth is the state that a request is about to create. The zero value is none.
type Growth struct {
	Kind Kind
	Usage
	// IsNeeded means that an existing producer or consumer needs the state in order to go on, so it is never refused.
	IsNeeded bool
}

// An Account has the state of one node. It is safe for concurrent use, and a nil Account admits everything.
type Account struct {
	mu       sync.Mutex
	limit    Limit
	used     Census
	added    Census // by Admit, since the last call of StartCensus
	creators [NumKinds]creators
	refused  [NumKinds]int64
	beyond   [numFamilies]int64 // the bytes that clients have added since the account reached its limit

	// listed has the producers of the last call of ListProducers. admitted has the producers that came after that call.
	listed, admitted ProducerIDs
}

// NewAccount returns an empty account.
func NewAccount(limit Limit) *Account { return &Account{limit: limit, admitted: ProducerIDs{}} }

// Limit returns the account's limit.
func (a *Account) Limit() Limit {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.limit
}

// SetLimit changes the limit. A lower limit removes no state.
func (a *Account) SetLimit(limit Limit) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.limit = limit
}

// A Refusal is the error of Admit. Clients get POLICY_VIOLATION. They do not send a refused batch again, so its records
// fail. librdkafka repeats a refused InitProducerId until its timeout, and also JoinGroup, but a refused
// ConsumerGroupHeartbeat is fatal for it.
type Refusal struct {
	Kind  Kind
	Limit Limit
}

func (r *Refusal) Error() string {
	d := r.Kind.definition()
	return fmt.Sprintf("the broker accepts no more %s from this client, because the state of clients has reached "+
		"its memory limit of %s; %s", d.plural, human.Bytes(int64(r.Limit)), d.remedy)
}

// Unwrap returns the Kafka error.
func (*Refusal) Unwrap() error { return kerr.PolicyViolation }

// Admit adds a client's new state to the account, or returns a *Refusal.
func (a *Account) Admit(who Client, g Growth) error {
	if a == nil || g.Bytes == 0 {
		return nil
	}
	who = who.application()
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.admitLocked(who, g)
}

func (a *Account) admitLocked(who Client, g Growth) error {
	isCluster := who == Client{}
	if !g.IsNeeded && !isCluster && a.refusesLocked(who, g.Kind.definition().family) {
		a.refused[g.Kind]++
		return &Refusal{g.Kind, a.limit}
	}
	if !isCluster {
		a.creators[g.Kind].add(who, g.Bytes)
		if a.used.Bytes() >= int64(a.limit) {
			a.beyond[g.Kind.definition().family] += g.Bytes
		}
	}
	a.used[g.Kind].Add(g.Usage)
	a.added[g.Kind].Add(g.Usage)
	return nil
}

// NoteCreator records the client for which the controller has created replicas or tokens. Only the census counts them,
// because other brokers may hold them.
func (a *Account) NoteCreator(who Client, kind Kind, bytes int64) {
	if a == nil || bytes == 0 {
		return
	}
	who = who.application()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.creators[kind].add(who, bytes)
}

// SetBusiestHost records the host that has the most connections, and their number.
func (a *Account) SetBusiestHost(address string, connections int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.creators[Connections] = creators{}
	a.creators[Connections].add(Client{Address: address}, Each(connections, ConnectionBytes).Bytes)
}

// refusesLocked decides whether a client gets no more state of a family.
//
// The rules count only what clients have created since the node started. A node that starts beyond its limit, as after
// an upgrade, or that takes over the coordinators of a failed node, therefore serves new clients until it has seen which
// of them leaks.
func (a *Account) refusesLocked(who Client, f family) bool {
	limit := int64(a.limit)
	used := a.used.Bytes()
	if used < limit {
		return false
	}
	var largest, total int64
	clients := map[Client]int64{}
	for k := range NumKinds {
		c := &a.creators[k]
		if k.IsAdmitted() {
			largest = max(largest, c.largest().bytes)
		}
		if k.definition().family == f {
			total += c.total
			for _, known := range c.top {
				clients[known.Client] += known.bytes
			}
		}
	}
	// The causes are the clients whose state is comparable to that of the largest, unless all have little.
	causeFrom := max(largest/4, a.limit.leastCause())
	others := total
	for _, bytes := range clients {
		if bytes >= causeFrom {
			others -= bytes
		}
	}
	switch {
	case clients[who] >= causeFrom:
		return true
	case others >= limit/4: // no single client is to blame, as if a leak runs on a hundred hosts
		return true
	default: // one cause has followed another
		return used >= limit+limit/2 && a.beyond[f] >= limit/8
	}
}

// NeedsCensus reports whether the estimate is in doubt, or close enough to the limit to matter.
func (a *Account) NeedsCensus() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.added.Bytes() > int64(a.limit)/100 || a.used.Bytes() > int64(a.limit)/2
}

// StartCensus is called before the node counts its state for Correct.
func (a *Account) StartCensus() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.added = Census{}
}

// Correct replaces the estimates with the result of a census. State that was admitted during the census may count twice
// until the next one.
func (a *Account) Correct(counted Census) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.used = counted
	a.used.Add(&a.added)
	if a.used.Bytes() < int64(a.limit) {
		clear(a.beyond[:])
	}
	for k := range NumKinds {
		a.creators[k].shrinkTo(a.used[k].Bytes)
	}
}
