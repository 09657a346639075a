package worker

import (
	"maps"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/task"
)

// sharedPool decides which sinks share connections while they are idle. An idle sink suspends its own consumer and
// waits on a task.Shared, so that a hundred idle sinks need one fetch for each broker instead of a hundred. A shared
// request has a single principal and isolation level, so the pool has an entry for each combination. An entry is closed
// when its last task ends.
type sharedPool struct {
	schedule retry.Schedule

	mu      sync.Mutex
	entries map[sharedKey]*sharedEntry
}

// sharedKey has the settings on which tasks must agree to share connections.
type sharedKey struct {
	owner     httpauth.Actor
	isolation fetch.Isolation
}

type sharedEntry struct {
	*task.Shared
	users int
}

// shared returns the connections that a sink task uses while it is idle, and a function that releases them.
func (rt *runtime) shared(p *prepared, consumer task.Client) (_ *task.Shared, release func(), err error) {
	pool := &rt.idleSinks
	identifies := func(name string) bool {
		return isSecurity(name) || name == "bootstrap.servers" || name == "client.id"
	}
	if slices.ContainsFunc(slices.Collect(maps.Keys(p.Common.WithPrefix("consumer.override."))), identifies) {
		// The sink has its own cluster, credentials or client ID. They and their quotas must serve no other connector.
		own, err := task.NewShared(consumer, pool.schedule)
		if err != nil {
			return nil, nil, err
		}
		return own, own.Close, nil
	}

	key := sharedKey{owner: p.owner, isolation: task.Isolation(consumer.Config)}
	pool.mu.Lock()
	defer pool.mu.Unlock()
	entry := pool.entries[key]
	if entry == nil {
		// The client outlives the task that creates it, so it must not have that task's client ID.
		id := "connect-" + rt.settings.String("group.id") + "-idle-sinks"
		if consumer.Options, err = rt.connection(p, "consumer", nil, id); err != nil {
			return nil, nil, err
		}
		entry = &sharedEntry{}
		if entry.Shared, err = task.NewShared(consumer, pool.schedule); err != nil {
			return nil, nil, err
		}
		pool.entries[key] = entry
	}
	entry.users++
	return entry.Shared, func() { pool.release(key) }, nil
}

func (p *sharedPool) release(key sharedKey) {
	p.mu.Lock()
	entry := p.entries[key]
	entry.users--
	unused := entry.users == 0
	if unused {
		delete(p.entries, key)
	}
	p.mu.Unlock()
	// Close waits for goroutines, so it runs outside the lock.
	if unused {
		entry.Close()
	}
}
