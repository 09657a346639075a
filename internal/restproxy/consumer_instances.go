package restproxy

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/restproxy/consumer"
)

// An instanceKey includes the owner, so that a caller can neither use nor detect the instances of another caller.
type instanceKey struct{ owner, group, name string }

// An instance is a consumer with its settings for HTTP.
type instance struct {
	*consumer.Consumer
	key                  instanceKey
	format               format
	defaultWait, maxWait time.Duration // of a poll

	running context.Context // ends when the instance is removed
	stop    context.CancelFunc
	renewal sync.Mutex // held while login changes; guards scope
	scope   *instanceScope
	login   atomic.Pointer[instanceLogin]
	// reclaimed is set if a client has tried to create the instance again since the last poll. That client has probably
	// restarted, and deletes the instance without having read its last response.
	reclaimed atomic.Bool

	// The table's mutex guards these fields.
	requests int
	lastUsed time.Time
	expiry   *time.Timer
}

// An instanceTable holds the consumer instances of this process, and expires the idle ones.
type instanceTable struct {
	cfg      *Config
	consumed prometheus.Counter
	open     sync.WaitGroup // the instances that have not finished closing

	mu        sync.Mutex
	instances map[instanceKey]*instance // nil once the table has closed
	// total and owned also count the instances that are closing, which still have their connections.
	total int
	owned map[string]int
}

// add starts the consumer of a new instance.
func (t *instanceTable) add(in *instance, caller Caller, cfg consumer.Config) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	remedy := strings.TrimSuffix("delete the instances that are no longer used; "+t.cfg.ConsumerHint, "; ")
	switch {
	case t.instances == nil:
		return errorf(http.StatusServiceUnavailable, "the REST proxy is stopping")
	case t.instances[in.key] != nil:
		t.instances[in.key].reclaimed.Store(true)
		return errorf(codeInstanceExists,
			"a consumer instance with the name %q already exists in this group; delete it or use another name",
			in.key.name)
	case t.owned[in.key.owner] >= t.cfg.MaxCallerConsumers:
		return errorf(http.StatusTooManyRequests,
			"too many consumer instances: the limit for one user is %d; %s", t.cfg.MaxCallerConsumers, remedy)
	case t.total >= t.cfg.MaxConsumers:
		return errorf(http.StatusServiceUnavailable,
			"too many consumer instances: the limit for this node is %d; %s", t.cfg.MaxConsumers, remedy)
	}
	if in.Consumer, err = consumer.New(cfg); err != nil {
		return err
	}
	in.running, in.stop = context.WithCancel(context.Background())
	in.lastUsed = time.Now()
	in.expiry = time.AfterFunc(t.cfg.ConsumerIdleTime, func() { t.expire(in) })
	t.instances[in.key] = in
	t.total++
	t.owned[in.key.owner]++
	t.open.Add(1)
	in.scope = newInstanceScope(caller.Scope)
	in.setLogin(caller)
	return nil
}

// acquire returns an instance, which does not expire until release.
func (t *instanceTable) acquire(key instanceKey) (*instance, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	in := t.instances[key]
	if in == nil {
		return nil, t.notFound()
	}
	in.requests++
	return in, nil
}

// notFound starts with Confluent's words, which clients may match.
func (t *instanceTable) notFound() error {
	return errorf(codeUnknownInstance,
		"Consumer instance not found. It was deleted, expired after %v without requests, "+
			"ended with a restart of the proxy, or is on another node. Send requests to its base_uri as the user that "+
			"created it, or create it again", t.cfg.ConsumerIdleTime)
}

func (t *instanceTable) release(in *instance) {
	t.mu.Lock()
	defer t.mu.Unlock()
	in.requests--
	in.lastUsed = time.Now()
	if t.instances[in.key] == in {
		in.expiry.Reset(t.cfg.ConsumerIdleTime)
	}
}

func (t *instanceTable) expire(in *instance) {
	isIdle := func() bool { return in.requests == 0 && time.Since(in.lastUsed) >= t.cfg.ConsumerIdleTime }
	if t.removeIf(in, isIdle) {
		t.cfg.Log.Info("REST consumer instance expired", "group", in.key.group, "instance", in.key.name)
	}
}

// removeIf removes and closes an instance if the table still has it, and the condition holds under the table's mutex.
func (t *instanceTable) removeIf(in *instance, condition func() bool) bool {
	t.mu.Lock()
	removed := t.instances[in.key] == in && condition()
	if removed {
		delete(t.instances, in.key)
	}
	t.mu.Unlock()
	if removed {
		t.finish(in, in.Close)
	}
	return removed
}

// finish closes an instance that has been removed.
func (t *instanceTable) finish(in *instance, closeConsumer func()) {
	defer t.open.Done()
	in.expiry.Stop()
	in.stop()
	closeConsumer()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total--
	t.owned[in.key.owner]--
	if t.owned[in.key.owner] == 0 {
		delete(t.owned, in.key.owner)
	}
}

func (t *instanceTable) size() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total
}

// close closes all instances at once, and waits for them.
func (t *instanceTable) close() {
	t.mu.Lock()
	for _, in := range t.instances {
		go t.finish(in, in.Shutdown)
	}
	t.instances = nil
	t.mu.Unlock()
	t.open.Wait()
}
