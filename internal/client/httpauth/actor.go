package httpauth

import (
	"context"
	"net/netip"

	"ottla.dev/ottla/internal/kafka/model"
)

// An Actor is an authenticated principal at an address, which is all that ACLs depend on. The zero value is no
// principal.
type Actor struct {
	Principal model.Principal
	Address   netip.Addr
}

type actorKey struct{}

// WithActor returns the context of a request whose sender has been authenticated.
func WithActor(ctx context.Context, sender Actor) context.Context {
	return context.WithValue(ctx, actorKey{}, sender)
}

// ActorOf returns the sender that WithActor has recorded, or the zero value.
func ActorOf(ctx context.Context) Actor {
	sender, _ := ctx.Value(actorKey{}).(Actor)
	return sender
}
