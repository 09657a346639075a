package reader

import (
	"context"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
)

// EachCollection calls f for the captured collections whose changes the server reports.
func (r *Reader) EachCollection(ctx context.Context, f func(name Namespace, empty bool)) error {
	all, err := r.Collections(ctx, r.Scope)
	for _, c := range all {
		if c.TimeSeries {
			continue
		}
		err := r.Client.Database(c.Database).Collection(c.Collection).FindOne(ctx, bson.D{}).Err()
		if err != nil && !errors.Is(err, mongo.ErrNoDocuments) {
			return fmt.Errorf("cannot read %s: %w", c.Namespace, err)
		}
		f(c.Namespace, err != nil)
	}
	return err
}
