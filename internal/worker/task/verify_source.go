package task

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// describeSource lets a verification read tables through the source's task.
func (v *verifier) describeSource(ctx context.Context, hooks *connect.Verification) error {
	v.pipeline.steps = nil // the records of a source have had its transforms
	tables, absent, err := v.options.Capture.listTables(ctx)
	if err != nil {
		return err
	}
	v.absent = absent
	byName := map[string]repair.Table{}
	for _, table := range tables {
		hooks.Tables = append(hooks.Tables, table.String())
		byName[table.String()] = table
	}
	hooks.ReadTable = func(ctx context.Context, read connect.TableRead) error {
		return v.readTable(ctx, byName[read.Table], read)
	}
	// All reads wait together, because an idle source takes up to a second to notice each new one.
	hooks.ReadTables = func(ctx context.Context, reads []connect.TableRead) []error {
		errs := make([]error, len(reads))
		var waiting sync.WaitGroup
		for i, read := range reads {
			waiting.Go(func() { errs[i] = hooks.ReadTable(ctx, read) })
		}
		waiting.Wait()
		return errs
	}
	return nil
}

func (v *verifier) readTable(ctx context.Context, table repair.Table, read connect.TableRead) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	copiesInput := v.pipeline.copiesInput()
	return v.options.Capture.Read(ctx, ReadOptions{
		Table:      table,
		RemoveGone: read.RemoveGone,
		// Both run on the source's goroutine, whose task must outlast a panic of the verification.
		Start: func(topic string, rows int64) {
			if err := Protect(func() error { return read.Start(topic, rows) }); err != nil {
				cancel(err)
			}
		},
		Each: func(in *kgo.Record) (write bool, err error) {
			defer recoverTo(&err)
			if !copiesInput { // the task reuses the record, but read.Each may retain its values
				in = withOwnBytes(in)
			}
			out := &connect.SinkRecord{Origin: origin(in)}
			if _, failure := v.pipeline.decode(ctx, in, out); failure != nil {
				return false, fmt.Errorf("%s cannot read what it has written: %w", failure.Class, failure.Err)
			}
			return read.Each(out)
		},
	})
}

func withOwnBytes(in *kgo.Record) *kgo.Record {
	out := *in
	out.Key = slices.Clone(in.Key)
	out.Value = slices.Clone(in.Value)
	out.Headers = slices.Clone(in.Headers)
	for i, h := range in.Headers {
		out.Headers[i].Value = slices.Clone(h.Value)
	}
	return &out
}
