package restproxy

import (
	"context"
	"errors"
	"sync"
)

// An instanceLogin is what depends on the owner's latest credentials.
type instanceLogin struct {
	key     string
	decoder *recordDecoder // the consumer fills one response at a time
}

// An instanceScope has an instance's running requests, which all have the same Caller.Scope. When a token with more
// groups arrives, a waiting poll must end first, or it would return records that were fetched with that token.
type instanceScope struct {
	name     string
	current  context.Context // ends when a request has another scope
	end      context.CancelFunc
	requests sync.WaitGroup
}

func newInstanceScope(name string) *instanceScope {
	s := &instanceScope{name: name}
	s.current, s.end = context.WithCancel(context.Background())
	return s
}

// serve calls a route's handler while the consumer has the rights of the request's caller.
func (in *instance) serve(x *exchange, route instanceRoute) error {
	request := x.r
	scope, err := in.actAs(request.Context(), x.caller, route.isPoll)
	if err != nil {
		return err
	}
	defer scope.requests.Done()
	ctx, cancel := context.WithCancel(request.Context())
	defer cancel()
	defer context.AfterFunc(scope.current, cancel)()
	x.r = request.WithContext(ctx)
	err = route.handler(in, x)
	x.r = request
	if errors.Is(err, context.Canceled) && scope.current.Err() != nil {
		return errorf(codeUnavailable,
			"a request with other OAuth groups or from another address has taken over the consumer; try again")
	}
	return err
}

// actAs adopts the owner's credentials, which change when a bearer token is renewed. It adds the request to the scope
// that it returns.
func (in *instance) actAs(ctx context.Context, caller Caller, isPoll bool) (*instanceScope, error) {
	in.renewal.Lock()
	defer in.renewal.Unlock()
	switch {
	case in.scope.name != caller.Scope || in.scope.current.Err() != nil: // it has ended if the last Rejoin has failed
		in.scope.end()
		in.scope.requests.Wait()
		// A poll confirms the response before it. The new credentials may lack the right to commit that.
		if isPoll {
			in.Confirm()
		}
		if err := in.Rejoin(ctx, caller.Options); err != nil {
			return nil, err
		}
		in.scope = newInstanceScope(caller.Scope)
		in.setLogin(caller)
	case in.login.Load().key != caller.Key:
		if err := in.Renew(ctx, caller.Options); err != nil {
			return nil, err
		}
		in.setLogin(caller)
	}
	in.scope.requests.Add(1)
	return in.scope, nil
}

func (in *instance) setLogin(caller Caller) {
	in.login.Store(&instanceLogin{key: caller.Key, decoder: newRecordDecoder(in.running, in.format, caller.Registry)})
}
