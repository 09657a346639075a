package main

import (
	"context"
	"time"

	"ottla.dev/ottla/connect"
)

type order struct {
	ID     int64     `json:"id"`
	Items  []string  `json:"items"`
	Placed time.Time `json:"placed"`
}

type offset struct {
	LastID int64 `json:"last_id"`
}

// runSource emits the orders after the stored offset.
func runSource(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	schema, err := connect.SchemaFor[order]()
	if err != nil {
		return err
	}
	partition := connect.NewSourcePartition(map[string]any{"table": "orders"})
	var stored offset // stays zero at the first start
	if _, err := task.Offset(ctx, partition, &stored); err != nil {
		return err
	}
	for id := stored.LastID + 1; id <= env.Config.Int("last.id"); id++ {
		err := task.Emit(ctx, &connect.SourceRecord{
			Record:   connect.Record{Topic: env.Config.String("topic"), ValueSchema: schema, Value: readOrder(id)},
			Position: connect.Position{Partition: partition, Offset: offset{LastID: id}},
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readOrder invents an order. A real source would query its system here.
func readOrder(id int64) order {
	items := []string{"tea", "salt", "rice"}
	opening := time.Date(2026, time.March, 1, 9, 0, 0, 0, time.UTC)
	return order{
		ID:     id,
		Items:  items[:1+(id-1)%int64(len(items))],
		Placed: opening.Add(time.Duration(id) * time.Minute),
	}
}
