package worker

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// otherWriters implements connect.Verification.OtherWriters. It fails if it cannot tell for some connector, because a
// repair cannot be undone.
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
		p := j.w.prepareAs(class, other.Config)
		j.meter.Report(connect.Progress{Activity: "finding the tables of connector " + other.Name})
		written, err := j.w.tablesWritten(ctx, other, p, tables)
		if err != nil {
			// The job redacts only the secrets of its own connector.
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
