package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/spec"
)

// This file creates, updates and validates connectors on the Java cluster, the Kafka Connect cluster that runs plugins
// which are not built in. A new connector goes there if any of its classes is missing in Ottla. An update never changes
// where a connector runs: if adding a Java transform moved a source, it would start without its offsets. Such an update
// is rejected with the `ottla connect move` command to use instead.

// needsJava returns why a config belongs on the Java cluster, or "". Without such a cluster, Ottla's
// own validation reports the missing class.
func (w *Worker) needsJava(config map[string]string) string {
	if w.java.cluster == nil {
		return ""
	}
	if spec.NeedsJava(w.cfg.Plugins, config) == "" {
		return ""
	}

	// A reference such as ${env:CLASS} may resolve to a built-in class. The reason still quotes the raw config, because
	// values from a config provider are secret.
	if resolved, _, _ := w.resolve(config); spec.NeedsJava(w.cfg.Plugins, resolved) == "" {
		return ""
	}
	return spec.NeedsJava(w.cfg.Plugins, config)
}

// changesRuntime is the error for an update that only the other runtime could run.
func changesRuntime(name, to, reason string) error {
	return reject(http.StatusConflict, "%s, and an update cannot change the runtime of connector %s. "+
		"To move it with its offsets and the new config, run: %s --config FILE", reason, name, moveCommand(name, to))
}

// handedOver adds to an error of the Java cluster why the request was sent there. That helps a user who has only
// misspelled a built-in class.
func handedOver(reason string, err error) error {
	var rejection remote.Rejection
	switch {
	case err == nil || reason == "":
		return err
	case errors.As(err, &rejection):
		message := reason + ", and the Java cluster responded: " + rejection.Message
		return restError{Status: rejection.Code, Message: message}
	case errors.As(err, new(remote.Unavailable)):
		return fmt.Errorf("%s, and %w", reason, err)
	}
	return err
}

// checkJavaName checks a connector's name against Ottla's rules, and checks that it can be used in a URL of the Java
// cluster.
func checkJavaName(name string, config map[string]string) error {
	if err := setName(name, config); err != nil {
		return err
	}
	property, _ := spec.Common(false).Lookup("name")
	_, problems := connect.ConfigDef{property}.Parse(config)
	if err := connect.Errors(problems); err != nil {
		return reject(http.StatusBadRequest, "%v", err)
	}
	if !remote.Addressable(name) || strings.TrimSpace(name) != name {
		return badJavaName()
	}
	return nil
}

func badJavaName() error {
	return reject(http.StatusBadRequest, `the Java cluster cannot manage a connector whose name contains /, \ or %%, `+
		"starts or ends with a space, or consists of dots")
}

// creation returns the body of POST /connectors. It omits the default initial state, because workers before Kafka 3.7
// reject that member.
func creation(name string, config map[string]string, initialState string) map[string]any {
	body := map[string]any{"name": name, "config": config}
	if initialState != "" && !strings.EqualFold(initialState, "RUNNING") {
		body["initial_state"] = strings.ToUpper(initialState)
	}
	return body
}

func (w *Worker) createOnJava(r request, name string, config map[string]string, initialState string) (int, any, error) {
	if err := checkJavaName(name, config); err != nil {
		return 0, nil, err
	}
	ctx := r.Context()
	s, err := w.java.open(ctx)
	if err != nil {
		return 0, nil, handedOver(w.needsJava(config), err)
	}
	info := remote.Info{Runtime: connectstatus.Java}
	err = w.withJavaName(ctx, name, func() (string, error) {
		_, err := s.Do(ctx, http.MethodPost, "/connectors", creation(name, config, initialState), &info)
		return info.Type, s.RedactError(ctx, config, err)
	})
	if err != nil {
		return 0, nil, handedOver(w.needsJava(config), err)
	}
	r.response.Set("Location", "/connectors/"+url.PathEscape(name))
	return http.StatusCreated, info, nil
}

// updateOnJava serves PUT and PATCH of the config of a connector that the Java cluster has. It stays there
// even if all its classes are built in.
func (w *Worker) updateOnJava(r request, body rawConfig) (code int, _ any, _ error) {
	ctx := r.Context()
	updated := remote.Info{Runtime: connectstatus.Java}
	err := w.withJavaConnector(r, func(s *remote.Session, info remote.Info) error {
		patch := r.Method == http.MethodPatch
		var base map[string]string
		if patch {
			base = info.Config
		}
		config, err := body.over(base, patch)
		if err == nil {
			err = setName(info.Name, config)
		}
		if err != nil {
			return err
		}

		// As for Ottla's connectors, an unchanged config restarts nothing.
		if maps.Equal(config, info.Config) {
			code = http.StatusOK
			updated = info
			return nil
		}
		sent := any(config)
		if patch {
			sent = body
		}
		code, err = s.Do(ctx, r.Method, remote.ConnectorPath(info.Name, "/config"), sent, &updated)
		// If the new config needs a class that only Ottla has, the remedy is a move.
		if errors.As(err, new(remote.Rejection)) && w.needsJava(config) == "" {
			if class, lacking := missingOnJava(ctx, s, config); lacking {
				reason := fmt.Sprintf("the Java cluster lacks %s %.200q, which is built in", class.Property, class.Name)
				return changesRuntime(info.Name, connectstatus.Ottla, reason)
			}
		}
		return s.RedactError(ctx, config, err)
	})
	return code, updated, err
}

// missingOnJava returns a class of a config that the Java cluster does not list.
func missingOnJava(ctx context.Context, s *remote.Session, config map[string]string) (spec.Class, bool) {
	var plugins []pluginInfo
	if s.Get(ctx, "/connector-plugins?connectorsOnly=false", &plugins) != nil {
		return spec.Class{}, false
	}
	for _, class := range spec.Classes(config) {
		if !slices.ContainsFunc(plugins, func(p pluginInfo) bool { return class.Is(p.Class) }) {
			return class, true
		}
	}
	return spec.Class{}, false
}

func (w *Worker) patchJavaConfig(r request) (int, any, error) {
	var body rawConfig
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}
	return w.updateOnJava(r, body)
}

// validateOnJava validates a config on the Java cluster if that would run it: because of its classes, or
// because it has the name of a connector there. Otherwise it returns nil.
func (w *Worker) validateOnJava(r request, config map[string]string) (*remote.Validation, error) {
	ctx := r.Context()
	reason := w.needsJava(config)
	if reason == "" && w.owner(config["name"]) != connectstatus.Java {
		return nil, nil
	}
	s, err := w.java.open(ctx)
	if err != nil {
		return nil, handedOver(reason, err)
	}
	if reason == "" {
		if _, lacking := missingOnJava(ctx, s, config); lacking { // only a move to Ottla can use this config
			return nil, nil
		}
	}
	v, err := s.Validate(ctx, r.PathValue("class"), config)
	return &v, handedOver(reason, err)
}

// javaPlugins returns the plugins that only the Java cluster has. If it is down, the response has a notice.
func (w *Worker) javaPlugins(r request) []pluginInfo {
	if w.java.cluster == nil {
		return nil
	}
	var all []pluginInfo
	err := w.java.read(r.Context(), func(ctx context.Context, s *remote.Session) error {
		return s.Get(ctx, fmt.Sprintf("/connector-plugins?connectorsOnly=%t", r.flag("connectorsOnly", true)), &all)
	})
	if err != nil {
		r.notice(err.Error())
		return nil
	}
	all = slices.DeleteFunc(all, func(p pluginInfo) bool {
		_, builtIn := w.pluginDefinition(p.Class)
		return builtIn
	})
	for i := range all {
		all[i].Runtime = connectstatus.Java
	}
	return all
}

func (w *Worker) getJavaPluginConfig(r request) (int, any, error) {
	path := remote.PluginPath(r.PathValue("class"), "/config")
	if version := r.URL.Query().Get("version"); version != "" {
		path += "?version=" + url.QueryEscape(version)
	}
	s, err := w.java.open(r.Context())
	if err != nil {
		return 0, nil, err
	}
	var definitions json.RawMessage
	err = s.Get(r.Context(), path, &definitions)
	return http.StatusOK, definitions, err
}
