// Package telemetry receives the metrics that Kafka clients push to a broker (KIP-714).
//
// An operator creates subscriptions as client metrics configs. A client asks which metrics it should
// push and how often (Subscribe), and then sends them as OpenTelemetry messages (Push). A Receiver keeps
// the latest samples of each client until they are stale, within fixed limits, and Each lists them.
//
// A Receiver is safe for concurrent use. It starts no goroutine, and takes the time as an argument.
package telemetry

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// Limits of a Receiver. Pushing needs no ACL, so any client could otherwise fill the broker's memory.
const (
	MaxClients = 16384  // as in Kafka
	MaxSamples = 20_000 // of all clients together
	// MaxClientSamples keeps one client with many topics from using up MaxSamples.
	MaxClientSamples = 1000
)

// Receiver holds the subscriptions and the clients' samples. The zero value is ready to use.
type Receiver struct {
	mu            sync.Mutex
	offset        model.Offset // of the image that subscriptions were read from, plus one
	subscriptions []subscription
	clients       map[model.UUID]*client
	samples       int   // in all clients
	dropped       int64 // samples that were invalid or beyond a limit
	swept         time.Time
}

// client is the state of one client instance that has pushed.
type client struct {
	id          string
	samples     []Sample
	next, stale time.Time // when it may push again, and when its samples expire
	terminated  bool
}

// current returns the subscriptions of img, or of a newer image. The caller holds mu.
func (r *Receiver) current(img *image.Image) []subscription {
	if next := img.Offset() + 1; next > r.offset {
		r.offset = next
		r.subscriptions = subscriptionsOf(img)
	}
	return r.subscriptions
}

// Active reports whether a subscription exists.
func (r *Receiver) Active(img *image.Image) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.current(img)) > 0
}

// Subscribe returns which metrics a client is to push, and how often.
func (r *Receiver) Subscribe(img *image.Image, c Client) PushConfig {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.clients[c.Instance]; known != nil {
		// A client's first push after subscribing comes after a random part of the interval, and must not be throttled.
		known.next = time.Time{}
	}
	return pushConfigFor(r.current(img), &c)
}

// Push replaces a client's samples with the samples in payload that its subscriptions select. id is the ID of the
// PushConfig that the client follows, and terminating marks the client's last push.
func (r *Receiver) Push(
	img *image.Image, now time.Time, c Client, id int32, terminating bool, payload []byte,
) *kerr.Error {
	r.mu.Lock()
	o := pushConfigFor(r.current(img), &c)
	state, err := r.admit(now, &c, &o, id, terminating)
	r.mu.Unlock()
	if err != nil {
		return err
	}

	// Decode without the lock, so that a large payload does not delay other clients.
	var samples []Sample
	var dropped int64
	seen := map[[2]string]bool{}
	malformed := decode(payload, func(s Sample) {
		switch key := [2]string{s.Name, s.Labels}; {
		case !o.wants(s.Name):
		case !s.valid(): // precedes the lookup in seen, which would hash a huge name for each of its data points
			dropped++
		case seen[key]:
		case len(samples) == MaxClientSamples:
			dropped++
		default:
			seen[key] = true
			samples = append(samples, s)
		}
	})
	if malformed != nil {
		return kerr.InvalidRecord
	}

	// Store as many samples as the overall limit allows. The slice is replaced and never modified, because Each reads
	// it without the lock.
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.clients[c.Instance] != state { // the client has expired meanwhile
		return nil
	}
	r.samples -= len(state.samples)
	state.samples = append([]Sample(nil), samples[:min(len(samples), MaxSamples-r.samples)]...)
	r.samples += len(state.samples)
	r.dropped += dropped + int64(len(samples)-len(state.samples))
	return nil
}

// admit checks that a client may push now, and returns its state. The caller holds mu.
func (r *Receiver) admit(now time.Time, c *Client, o *PushConfig, id int32, terminating bool) (*client, *kerr.Error) {
	r.sweep(now)
	state := r.clients[c.Instance]
	switch {
	case c.Instance == model.ZeroUUID || state != nil && state.terminated:
		return nil, kerr.InvalidRequest
	case id != o.ID:
		return nil, kerr.UnknownSubscriptionID
	case state == nil && len(r.clients) >= MaxClients, state != nil && !terminating && now.Before(state.next):
		return nil, kerr.ThrottlingQuotaExceeded
	case state == nil:
		state = new(client)
		if r.clients == nil {
			r.clients = map[model.UUID]*client{}
		}
		r.clients[c.Instance] = state
	}
	state.id = strings.ToValidUTF8(strings.Clone(c.ID[:min(len(c.ID), maxText)]), "?")
	// Accept the next push after half of the interval. If this push was delayed on its way, a punctual next push
	// follows in less than a whole interval.
	state.next = now.Add(o.Interval / 2)
	// The samples of a client that stops pushing expire after three missed intervals, but last at least a minute.
	state.stale = now.Add(max(time.Minute, 3*o.Interval))
	state.terminated = terminating
	if terminating {
		state.stale = now.Add(time.Minute)
	}
	return state, nil
}

// sweep forgets stale clients, at most once a second. The caller holds mu.
func (r *Receiver) sweep(now time.Time) {
	if now.Sub(r.swept).Abs() < time.Second {
		return
	}
	r.swept = now
	maps.DeleteFunc(r.clients, func(_ model.UUID, c *client) bool {
		if now.After(c.stale) {
			r.samples -= len(c.samples)
		}
		return now.After(c.stale)
	})
}

// Each calls f for every current sample, and returns the number of samples that were ever dropped.
func (r *Receiver) Each(now time.Time, f func(clientID string, instance model.UUID, s Sample)) (dropped int64) {
	r.mu.Lock()
	r.sweep(now)
	// Copy the clients, so that a slow f does not block pushes.
	clients := make(map[model.UUID]client, len(r.clients))
	for instance, c := range r.clients {
		clients[instance] = *c
	}
	dropped = r.dropped
	r.mu.Unlock()
	for instance, c := range clients {
		for _, s := range c.samples {
			f(c.id, instance, s)
		}
	}
	return dropped
}
