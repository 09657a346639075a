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

// sharedPool has the connections of resting sinks, for as long as a task uses them.
type sharedPool struct {
	schedule retry.Schedule

	mu      sync.Mutex
	entries map[sharedKey]*sharedEntry
}

// sharedKey is what tasks must have in common to share connections.
type sharedKey struct {
	owner     httpauth.Actor
	isolation fetch.Isolation
}

type sharedEntry struct {
	*task.Shared
	users int
}

// shared returns the connections on which a sink task rests, and a function that releases them.
func (rt *runtime) shared(p *prepared, consumer task.Client) (_ *task.Shared, release func(), err error) {
	pool := &rt.idleSinks
	identifies := func(name string) bool {
		return isSecurity(name) || name == "bootstrap.servers" || name == "client.id"
	}
	if slices.ContainsFunc(slices.Collect(maps.Keys(p.Common.WithPrefix("consumer.override."))), identifies) {
		// Its credentials and quotas must serve no other connector.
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
	if unused {
		entry.Close()
	}
}
