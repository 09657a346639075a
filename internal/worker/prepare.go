package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// This file turns a stored config into something that can run. A stored config has references such as
// ${file:/etc/db.properties:password}, so that the secret stays out of the config topic. prepare resolves them, parses
// the result, and remembers the values in order to remove them from logs and errors. It runs before every start of a
// connector or task. validate adds the slower checks for a config that a user submits, and divide derives the task
// configs.

// validateTimeout limits a connector's own validation, which may contact its system.
const validateTimeout = time.Minute

// prepared is a connector config whose references are resolved.
type prepared struct {
	*spec.Spec
	name   string
	redact func(string) string // removes the secrets of the connector and of the worker
	// owner is the user whose rights the connector's Kafka clients have. With Config.Owners, a client for the worker's
	// cluster cannot be created while it is the zero value.
	owner httpauth.Actor
	abort func(cause error) // ends the task's attempt; set by failIfAnonymous
	// unresolved are errors for validate, and otherwise warnings.
	unresolved []connect.Problem
}

// prepare resolves and parses a config. It returns an error only if the connector's class is missing or unknown. All
// other errors are in the result's Problems.
func (rt *runtime) prepare(raw map[string]string) (*prepared, error) {
	if strings.TrimSpace(raw["connector.class"]) == "" {
		return nil, errors.New("the connector config has no connector.class")
	}
	class, err := spec.FindConnector(rt.cfg.Plugins.Connectors, raw["connector.class"])
	if err != nil {
		return nil, fmt.Errorf("connector.class: %w", err)
	}
	return rt.prepareAs(class, raw), nil
}

func (rt *runtime) prepareAs(class connect.Connector, raw map[string]string) *prepared {
	props, secrets, problems := rt.resolve(raw)
	p := &prepared{Spec: spec.Parse(rt.cfg.Plugins, class, props, rt.settings.props), name: raw["name"]}
	// A password that the plugin defines may guard the connector itself, as a webhook's does. Any other secret is a
	// guess, which rejects a new config, but must not stop a connector that is running.
	for _, problem := range rt.checkSecretReferences(p.Def, raw) {
		if def, _ := p.Def.Lookup(problem.Property); def.Type == connect.PropertyPassword {
			problems = append(problems, problem)
		} else {
			p.unresolved = append(p.unresolved, problem)
		}
	}
	problems = append(problems, checkLeftOutSecrets(raw)...)

	// A property with an unresolved reference reports only that, and not that "${…}" is an invalid value.
	p.Problems = slices.DeleteFunc(p.Problems, func(later connect.Problem) bool {
		return slices.ContainsFunc(problems, func(q connect.Problem) bool { return q.Property == later.Property })
	})
	p.Problems = append(problems, p.Problems...)

	// An unresolved reference is no secret, and redacting it would hide which reference has failed.
	passwords := slices.DeleteFunc(spec.Secrets(p.Def, props), func(value string) bool {
		value = strings.TrimSpace(value)
		return strings.HasPrefix(value, "${") &&
			slices.ContainsFunc(problems, func(q connect.Problem) bool { return strings.Contains(q.Message, value) })
	})
	p.redact = spec.Redactor(slices.Concat(secrets, passwords, rt.settings.secrets))

	rt.checkOverrides(p)
	if !p.IsSink() && connect.Errors(p.Problems) == nil {
		rt.checkSource(p)
	}
	return p
}

// checkSecretReferences reports each secret that refers to a config provider which the worker does not have. The
// connector would otherwise use the literal text "${...}" as its password. Unlike in the worker's own properties, no
// provider is implied: the author of a connector must not get a provider that the operator has left out.
func (rt *runtime) checkSecretReferences(def connect.ConfigDef, raw map[string]string) (problems []connect.Problem) {
	// To see whether a reference is part of a secret, replace it with a plain word. The slashes of a path in the
	// reference would keep it from being recognized as the password of a URL.
	const marker = "unresolved-reference"
	hasMarker := func(secret string) bool { return strings.Contains(secret, marker) }
	for _, name := range slices.Sorted(maps.Keys(raw)) {
		for _, ref := range config.IntendedReferences(raw[name]) {
			marked := map[string]string{name: strings.ReplaceAll(raw[name], ref.Text, marker)}
			isDeclared := slices.Contains(rt.settings.List("config.providers"), ref.Provider)
			if !isDeclared && slices.ContainsFunc(spec.Secrets(def, marked), hasMarker) {
				problems = append(problems, connect.Problem{
					Property: name,
					Message: fmt.Sprintf("cannot resolve a reference: add %s to the worker's config.providers, "+
						"or use a provider that is listed there", ref.Provider),
				})
			}
		}
	}
	return problems
}

// resolve replaces references with values from the worker's config providers, as far as Access allows. Every value from
// a provider counts as secret.
func (rt *runtime) resolve(raw map[string]string) (
	props map[string]string, secrets []string, problems []connect.Problem,
) {
	providers := map[string]string{}
	for name, value := range rt.settings.props {
		if strings.HasPrefix(name, "config.providers") {
			providers[name] = value
		}
	}

	// config.Resolve knows nothing of Access, so Env leaves a hint for the error of the current
	// reference.
	var hint string
	from := config.Sources{
		Env: func(name string) (value string, ok bool) {
			if value, ok = rt.cfg.Access.LookupEnv(name); !ok && !rt.cfg.Access.Unrestricted {
				hint = ", or the worker's ottla.connect.allowed.env does not allow it"
			}
			return value, ok
		},
		ReadFile: func(name string) ([]byte, error) { return connect.ReadFile(host{Access: rt.cfg.Access}, name) },
	}

	// Each reference is resolved alone, as a property named "reference" next to the providers'
	// settings. That yields the secret without the text around it, and one problem for each failure.
	reference := regexp.MustCompile(`\$\{[^{}]*:[^{}]*\}`)
	props = map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(raw)) {
		props[name] = reference.ReplaceAllStringFunc(raw[name], func(ref string) string {
			providers["reference"] = ref
			hint = ""
			resolved, err := config.Resolve(providers, from)
			if err != nil {
				problems = append(problems, connect.Problem{
					Property: name,
					Message:  "cannot resolve the " + err.Error() + hint,
				})
				return ref
			}
			if resolved["reference"] != ref {
				secrets = append(secrets, resolved["reference"])
			}
			return resolved["reference"]
		})
	}
	return props, secrets, problems
}

// checkOverrides checks producer.override.*, consumer.override.* and admin.override.* against the
// worker's override policy (KIP-458) and the definitions of the client properties.
func (rt *runtime) checkOverrides(p *prepared) {
	for _, kind := range clientKinds() {
		prefix := kind + ".override."
		overrides := p.Common.WithPrefix(prefix)
		for _, name := range slices.Sorted(maps.Keys(overrides)) {
			if !rt.settings.mayOverride(name) {
				p.Fail(prefix+name,
					"the worker's connector.client.config.override.policy (%s) does not allow this override",
					rt.settings.String("connector.client.config.override.policy"))
			}
		}
		p.Problems = append(p.Problems, prefixed(prefix, checkClient(kind, overrides))...)
	}
}

// checkSource checks the properties of a source that depend on the worker's settings. It calls the
// connector's code, so the config must be valid otherwise.
func (rt *runtime) checkSource(p *prepared) {
	if p.Common.String("transaction.boundary") == "connector" {
		p.Fail("transaction.boundary",
			"connector-defined transaction boundaries are not supported; use poll or interval")
	}

	if p.Common.String("exactly.once.support") == "required" {
		if !rt.settings.exactlyOnce() {
			p.Fail("exactly.once.support", "the worker does not have exactly.once.source.support=enabled")
		} else if p.Connector.ExactlyOnce == nil || !p.Connector.ExactlyOnce(p.Config) {
			p.Fail("exactly.once.support", "the connector cannot provide exactly-once delivery with this config")
		}
	}

	name := p.Common.String("offsets.storage.topic")
	if name == rt.settings.topic("config").Name || name == rt.settings.topic("status").Name {
		p.Fail("offsets.storage.topic", "must not be the worker's config or status topic")
	}

	if _, creates := p.NewTopic(""); creates && !rt.settings.Bool("topic.creation.enable") {
		p.Warn("topic.creation.groups",
			"topic.creation.* has no effect, because the worker has topic.creation.enable=false")
	}
}

// env returns the environment of a task, or with store.NoTask that of the connector itself.
func (rt *runtime) env(p *prepared, taskID int, meter *task.Meter) connect.Env {
	log := rt.logger(p.redact, p.name, p.Connector.Class).With("connector", p.name)
	if taskID >= 0 {
		log = log.With("task", taskID)
	}
	return connect.Env{
		Connector: p.name,
		Task:      taskID,
		Config:    p.Config,
		Log:       log,
		Host:      host{rt.cfg.Access, rt, p, meter},
	}
}

// validate adds the problems that parsing cannot find: it checks paths, creates the plugins, and lets the connector
// contact its system. It acts with the rights of the request's sender, and removes secrets from all problems.
func (rt *runtime) validate(ctx context.Context, p *prepared) {
	p.owner = httpauth.ActorOf(ctx)
	p.Problems = append(p.Problems, p.unresolved...)
	ctx, cancel := context.WithTimeout(ctx, validateTimeout)
	defer cancel()
	add := func(err error) {
		if err == nil {
			return
		}
		// The response lists problems by property, so an error that names none goes to connector.class.
		problem := connect.Problem{Property: "connector.class"}
		if !errors.As(err, &problem) {
			problem.Message = err.Error()
		}
		p.Problems = append(p.Problems, problem)
	}

	for name, value := range p.Common.Original() {
		if def, _ := p.Def.Lookup(name); def.Path && strings.TrimSpace(value) != "" {
			if _, err := rt.cfg.Access.Path(strings.TrimSpace(value)); err != nil {
				p.Fail(name, "%v", err)
			}
		}
	}

	// Each later step runs only if there is no error so far, so plugins never see an invalid config.
	env := rt.env(p, store.NoTask, nil)
	if connect.Errors(p.Problems) == nil {
		add(task.Check(p.Spec, env))
		for _, kind := range clientKinds() {
			_, err := rt.client(p, kind, store.NoTask)
			add(err)
		}
	}
	if connect.Errors(p.Problems) == nil && p.Connector.Validate != nil {
		add(task.Protect(func() error {
			p.Problems = append(p.Problems, p.Connector.Validate(ctx, env)...)
			return nil
		}))
	}

	for i := range p.Problems {
		p.Problems[i].Message = p.redact(p.Problems[i].Message)
	}
}

// warnings returns the warnings about a config as text.
func (p *prepared) warnings() (all []string) {
	for _, problem := range p.Problems {
		if problem.Warning {
			all = append(all, p.redact(problem.Error()))
		}
	}
	for _, problem := range p.unresolved {
		all = append(all, problem.Error())
	}
	return all
}

// divide returns the configs of a connector's tasks: raw plus what the connector adds for each.
// They keep the references of raw unresolved, because they are stored in the config topic. Without
// a Tasks function, a source has one task, and a sink has tasks.max, which its consumer group
// balances.
func (rt *runtime) divide(
	ctx context.Context, p *prepared, raw map[string]string, meter *task.Meter,
) (_ []map[string]string, err error) {
	limit := int(p.Common.Int("tasks.max"))
	extras := make([]map[string]string, 1)
	if p.Connector.Tasks != nil {
		if extras, err = p.Connector.Tasks(ctx, rt.env(p, store.NoTask, meter), limit); err != nil {
			return nil, err
		}
	} else if p.IsSink() {
		extras = make([]map[string]string, limit)
	}
	if len(extras) > limit {
		return nil, fmt.Errorf("the connector returned %d tasks, but tasks.max is %d", len(extras), limit)
	}

	tasks := make([]map[string]string, len(extras))
	for i, extra := range extras {
		tasks[i] = maps.Clone(raw)
		maps.Copy(tasks[i], extra)
		delete(tasks[i], "task.class") // marks the task configs of Java workers
	}
	return tasks, nil
}

// tasksInterval returns how often to divide the work again, or 0 for never.
func (p *prepared) tasksInterval() time.Duration {
	if p.Connector.TasksInterval == nil {
		return 0
	}
	return max(0, p.Connector.TasksInterval(p.Config))
}

func sameTasks(a, b []map[string]string) bool {
	return slices.EqualFunc(a, b, maps.Equal[map[string]string, map[string]string])
}
