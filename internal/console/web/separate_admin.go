package web

import (
	"context"
	"sync"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
)

type separateAdmin struct {
	once   sync.Once
	client *admin.Client
	err    error
}

// SeparateAdmin is like r.Admin, but has its own connections, which the session keeps for a constant key. A broker
// responds in order, so a request that waits for a lost controller delays all others on its connection.
func (r *Request) SeparateAdmin(key string) (*admin.Client, error) {
	s := State[separateAdmin](r, "admin/"+key)
	s.once.Do(func() {
		cl, err := r.NewClient(client.RefreshOnFailure())
		if err != nil {
			s.err = err
			return
		}
		context.AfterFunc(r.conn.ctx, cl.Close)
		s.client = admin.New(cl, admin.Options{})
	})
	return s.client, s.err
}
