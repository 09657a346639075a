package worker

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// The repair of a sink deletes the rows of a table that are not in the sink's topics. If the sinks orders-eu and
// orders-us write to the same table, repairing either would delete all rows of the other. Before a repair, this file
// therefore asks every other connector whether it writes the same tables.

// otherWriters implements connect.Verification.OtherWriters: it returns the names of the other connectors that write
// each table. It fails if any connector cannot be checked, because a repair cannot be undone.
func (j *verifyJob) otherWriters(
	ctx context.Context, tables []connect.TableRef,
) (map[connect.TableRef][]string, error) {
	writers := map[connect.TableRef][]string{}
	all, _ := j.w.configs.All()
	for _, other := range all {
		class, err := spec.FindConnector(j.w.cfg.Plugins.Connectors, other.Config["connector.class"])
		if other.Name == j.connector || err != nil || class.Writes == nil {
			continue
		}
		p := j.w.prepareAs(class, j.w.withEarlierDefaults(other, other.Config))
		j.meter.Report(connect.Progress{Activity: "finding the tables of connector " + other.Name})
		written, err := j.w.tablesWritten(ctx, other, p, tables)
		if err != nil {
			// Remove the other connector's secrets here, because the job knows only the secrets of its own connector.
			return nil, fmt.Errorf("nothing was repaired, because it is unknown whether connector %s writes the same "+
				"tables; correct or delete it: %s", other.Name, p.redact(err.Error()))
		}
		for _, table := range written {
			writers[table] = append(writers[table], other.Name)
		}
	}
	return writers, nil
}

// tablesWritten calls the Writes function of a connector, with the rights of that connector's own owner.
func (w *Worker) tablesWritten(
	ctx context.Context, c store.Connector, p *prepared, tables []connect.TableRef,
) (written []connect.TableRef, err error) {
	if err := connect.Errors(p.Problems); err != nil {
		return nil, err
	}
	if p.owner, err = w.configOwner(c); err != nil {
		return nil, err
	}
	err = p.failIfAnonymous(ctx, func(ctx context.Context) (err error) {
		meter := new(task.Meter)
		cfg := task.Config{Spec: p.Spec, Env: w.env(p, store.NoTask, meter), Meter: meter}
		if cfg.Consumer, err = w.client(p, "consumer", store.NoTask); err != nil {
			return err
		}
		written, err = task.Writes(ctx, cfg, tables)
		return err
	})
	return written, err
}
