package worker

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
)

// A new default must not stop or change a connector that exists at an upgrade, such as one whose database has no TLS.
// Each config is therefore stored with the version of its plugins' defaults. A config with a lower version, such as one
// that a Java worker has stored, gets the plugins' connect.EarlierDefault properties.
//
// They apply from the moment that a worker reads such a config, and the worker then stores them, so that the user sees
// them. A worker of the previous release takes them for properties that the user has set.

func (rt *runtime) earlierDefaults(config map[string]string) []connect.EarlierDefault {
	return spec.EarlierDefaults(rt.cfg.Plugins, config)
}

// storedConfig returns a config with the headers of its record. The config replaces that of previous, which is zero for
// a new connector.
func (rt *runtime) storedConfig(previous store.Connector, config map[string]string, signature string) store.Config {
	stored := store.Config{Properties: config, Signature: signature}
	kept := slices.AppendSeq(slices.Clone(previous.KeptDefaults), maps.Keys(rt.missingDefaults(previous)))
	for _, d := range rt.earlierDefaults(config) {
		stored.DefaultsVersion = max(stored.DefaultsVersion, d.Version)
		if slices.Contains(kept, d.Property) && config[d.Property] == d.Value {
			stored.KeptDefaults = append(stored.KeptDefaults, d.Property)
		}
	}
	return stored
}

// missingDefaults returns the earlier defaults that a connector needs, and that its stored config lacks.
func (rt *runtime) missingDefaults(c store.Connector) map[string]string {
	candidates := slices.DeleteFunc(rt.earlierDefaults(c.Config), func(d connect.EarlierDefault) bool {
		_, isStated := c.Config[d.Property]
		return isStated || d.Version <= c.DefaultsVersion
	})
	if len(candidates) == 0 {
		return nil
	}
	p, err := rt.prepare(c.Config)
	missing := map[string]string{}
	for _, d := range candidates {
		if err == nil && (d.Applies == nil || d.Applies(p.Config)) {
			missing[d.Property] = d.Value
		}
	}
	return missing
}

// withEarlierDefaults returns the config of a connector, or of one of its tasks, as it is meant.
func (rt *runtime) withEarlierDefaults(c store.Connector, config map[string]string) map[string]string {
	missing := rt.missingDefaults(c)
	if len(missing) == 0 {
		return config
	}
	maps.Copy(missing, config)
	return missing
}

// prepareConnector is prepare for a stored connector.
func (rt *runtime) prepareConnector(c store.Connector) (*prepared, error) {
	return rt.prepare(rt.withEarlierDefaults(c, c.Config))
}

// storeAllEarlierDefaults also covers the connectors that are paused or stopped.
func (w *Worker) storeAllEarlierDefaults(ctx context.Context) {
	connectors, _ := w.configs.All()
	for _, c := range connectors {
		w.storeEarlierDefaults(ctx, c)
	}
}

// storeEarlierDefaults stores a connector's config with the earlier defaults that it lacks, which restarts it. The
// owner stays the same. A failure changes nothing for the connector, and its next start tries again.
func (w *Worker) storeEarlierDefaults(ctx context.Context, c store.Connector) {
	config := w.withEarlierDefaults(c, c.Config)
	if len(config) == len(c.Config) || w.isUntouchedSinceRestore(c) { // a new revision would end warnOfRestore
		return
	}
	// The defaults that a connector needs can depend on a value that is missing for now, such as a URL in a secret file.
	if _, _, unresolved := w.resolve(c.Config); len(unresolved) > 0 {
		return
	}
	owner, err := w.configOwner(c)
	var signature string
	if err == nil && w.cfg.Owners != nil {
		signature, err = w.cfg.Owners.Sign(ctx, owner, w.signedContent("config", c.Name, config))
	}
	if err == nil {
		err = w.update(ctx, func(_ context.Context, b *store.Batch) error {
			if now, _ := w.configs.Get(c.Name); now.Revision == c.Revision {
				b.PutConfig(c.Name, w.storedConfig(c, config, signature))
			}
			return w.checkNotMoving(c.Name)
		})
	}
	if err != nil && ctx.Err() == nil {
		w.log.Warn("cannot store the earlier defaults of a connector; they apply all the same",
			"connector", c.Name, "error", err)
	}
}

// describeKeptDefaults describes each property that a worker has added to a connector's config. It leaves out a property
// that the user has given the same value, because that is the user's choice.
func (rt *runtime) describeKeptDefaults(c store.Connector) (kept []string) {
	for _, d := range rt.earlierDefaults(c.Config) {
		if slices.Contains(c.KeptDefaults, d.Property) && c.Config[d.Property] == d.Value {
			kept = append(kept, fmt.Sprintf("%s=%s, so %s", d.Property, d.Value, d.Risk))
		}
	}
	return kept
}
