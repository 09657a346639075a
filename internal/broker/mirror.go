package broker

import (
	"context"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
)

// ChangeMirror has the controller apply a change. A rejection is an *operation.Error. The broker's own image may
// not have the change yet when it returns.
func (b *Broker) ChangeMirror(ctx context.Context, change mirror.Change) error {
	var result mirror.ChangeResult
	if err := b.askController(ctx, mirror.ChangeTag, change, &result); err != nil {
		return err
	}
	if result.Code != 0 {
		return &operation.Error{Code: result.Code, Message: result.Message}
	}
	return nil
}
