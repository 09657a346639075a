package reader

import (
	"context"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
)

// EachCollection calls f for each captured collection, and tells it whether the collection is empty. capture.Describe
// uses it to show what a configuration would capture. Time series collections are omitted, because the server does not
// report their changes.
func (r *Reader) EachCollection(ctx context.Context, f func(name Namespace, empty bool)) error {
	all, err := r.Collections(ctx, r.Scope)
	for _, c := range all {
		if c.TimeSeries {
			continue
		}
		// Fetch a document, because Count is only an estimate. This also fails if the user may not read the collection.
		err := r.Client.Database(c.Database).Collection(c.Collection).FindOne(ctx, bson.D{}).Err()
		if err != nil && !errors.Is(err, mongo.ErrNoDocuments) {
			return fmt.Errorf("cannot read %s: %w", c.Namespace, err)
		}
		f(c.Namespace, err != nil)
	}
	return err
}
