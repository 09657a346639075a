package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/text/errcode"
)

// worker returns a client of Connect that repeats a request while the workers rebalance.
func (c *Cluster) worker() restclient.Connect {
	call := func(ctx context.Context, method, path string, body, result any) (header http.Header, err error) {
		poll(ctx, c.StallTimeout, func() bool {
			header, err = c.Connect(ctx, method, path, body, result)
			return !errors.Is(err, errcode.Rebalancing)
		})
		return header, err
	}
	return restclient.Connect{Call: call}
}

// connectorStatus returns the zero status for a connector that is missing or new.
func (c *Cluster) connectorStatus(ctx context.Context, name string) (connectstatus.Status, error) {
	status, err := c.worker().Status(ctx, name)
	return status, unlessNotFound(err)
}

// targetState returns the state that a connector was last told to have.
func targetState(status connectstatus.Status) string {
	if state := strings.ToLower(status.Connector.State); state == manifest.Paused || state == manifest.Stopped {
		return state
	}
	return manifest.Running
}

func conditionOf(status connectstatus.Status) Condition {
	total := status.Total()
	if total.State == connectstatus.Failed || total.State == connectstatus.Unreachable {
		return Condition{Failure: cmp.Or(total.Detail, "its state is "+total.State)}
	}
	return Condition{Starting: total.Running < max(len(status.Tasks), 1)}
}

func (r *reader) readConnectors(ctx context.Context) error {
	if r.Connect == nil {
		return errCoreBuild
	}
	existing, err := r.worker().Names(ctx)
	if err != nil {
		return err
	}
	for _, name := range selected(r, manifest.Connectors, r.want.Connectors, existing) {
		if err := r.markSecrets(ctx, r.want.Connectors[name].Config); err != nil {
			return err
		}
		if !slices.Contains(existing, name) {
			continue
		}
		if err := r.readConnector(ctx, name); err != nil {
			return fmt.Errorf("connector %s: %w", name, err)
		}
	}
	return nil
}

func (r *reader) readConnector(ctx context.Context, name string) error {
	properties, err := r.worker().NullableConfig(ctx, name)
	if err != nil {
		return unlessNotFound(err)
	}
	status, err := r.connectorStatus(ctx, name)
	if err != nil {
		return err
	}
	config := manifest.Config{}
	for key, value := range properties {
		if key != "name" && value != nil {
			config[key] = manifest.Value{Text: *value}
		}
	}
	r.have.Connectors[name] = manifest.Connector{State: targetState(status), Config: config}
	return r.markSecrets(ctx, config)
}

// connectorConfigError has the objections of a plugin to a config, by property.
type connectorConfigError map[string][]string

func (e connectorConfigError) Error() string {
	var objections []string
	for _, property := range names(e) {
		for _, message := range e[property] {
			objections = append(objections, property+": "+message)
		}
	}
	return strings.Join(objections, "; ")
}

func connectorProperties(name string, connector manifest.Connector) map[string]string {
	properties := map[string]string{"name": name}
	for key, value := range connector.Config {
		properties[key] = value.Text
	}
	return properties
}

func (w *writer) writeConnector(ctx context.Context, change *plan.Change) error {
	worker := w.worker()
	act := func(a restclient.Action) error {
		_, err := worker.Act(ctx, change.Name, a)
		return err
	}
	want := w.want.Connectors[change.Name]
	config := connectorProperties(change.Name, want)
	configures := len(change.Set)+len(change.Unset) > 0
	switch {
	case w.validateOnly && configures:
		return w.checkConnector(ctx, config)
	case w.validateOnly:
		return nil
	case change.Action == plan.Delete:
		return unlessNotFound(act(restclient.Delete()))
	case change.Action == plan.Create && want.State != manifest.Running: // so that it never runs
		return worker.Create(ctx, change.Name, config, strings.ToUpper(want.State))
	}
	var steps []func() error
	if configures {
		steps = append(steps, func() error { return worker.PutConfig(ctx, change.Name, config) })
	}
	changesState := slices.ContainsFunc(change.Details, func(d plan.Detail) bool {
		return d.Property == plan.StateProperty
	})
	if changesState && change.Action == plan.Update {
		actions := map[string]restclient.Action{
			manifest.Running: restclient.Resume(),
			manifest.Paused:  restclient.Pause(),
			manifest.Stopped: restclient.Stop(),
		}
		steps = append(steps, func() error { return act(actions[want.State]) })
	}
	if want.State != manifest.Running { // the new config must not run before the connector has halted
		slices.Reverse(steps)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) checkConnector(ctx context.Context, config map[string]string) error {
	result, err := c.worker().Validate(ctx, config, false)
	if err != nil {
		return err
	}
	objections := connectorConfigError{}
	for _, property := range result.Configs {
		if len(property.Value.Errors) > 0 {
			objections[property.Value.Name] = append(objections[property.Value.Name], property.Value.Errors...)
		}
	}
	if len(objections) > 0 {
		return objections
	}
	return nil
}
