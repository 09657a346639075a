package registry

import (
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

const compatibilityGroup = "compatibilityGroup"

// contractConfig returns the config whose defaults and overrides apply to a subject, or nil. As in
// Confluent's registry, that is the most specific one alone, and never the default context's for another.
func (s *state) contractConfig(subject string) members {
	for _, scope := range []string{subject, contextOf(subject), globalContext} {
		if config, ok := s.configs[scope]; ok {
			return config
		}
	}
	return nil
}

// copyContract replaces the defaults and overrides of a config.
func copyContract(to, from members) {
	for _, name := range contractSettings() {
		delete(to, name)
		if value, ok := from[name]; ok {
			to[name] = value
		}
	}
}

// config returns the configuration of a subject, or the global one for "".
func (s *state) config(subject string, inherit bool) (members, error) {
	if subject != "" && !inherit && s.configs[subject] == nil {
		return nil, fail(codeNoLevel, "Subject '%s' does not have subject-level compatibility configured", subject)
	}
	config := members{}
	maps.Copy(config, s.configs[subject])
	if inherit {
		for _, scope := range slices.Backward(scopes(subject)) {
			maps.Copy(config, s.configs[scope])
		}
		copyContract(config, s.contractConfig(subject))
	}
	config["compatibilityLevel"] = s.level(subject)
	return config, nil
}

const supportedSettings = "compatibility, compatibilityGroup, defaultMetadata, overrideMetadata, and normalize " +
	"and validateNewSchemas (true or false); defaultRuleSet and overrideRuleSet can only be removed, with null"

func (s *state) setConfig(subject string, req members) (any, []*kgo.Record, error) {
	config := members{}
	maps.Copy(config, s.configs[subject])
	if applied := s.contractConfig(subject); applied.hasRuleSets() {
		copyContract(config, applied) // a first config, such as a level, must not turn off inherited encryption
	}
	response := members{}
	for _, name := range slices.Sorted(maps.Keys(req)) {
		if err := changeSetting(config, response, name, req[name]); err != nil {
			return nil, nil, err
		}
	}
	if len(response) == 0 {
		return nil, nil, fail(codeInvalidLevel, "Invalid compatibility level: the request sets none of %s",
			supportedSettings)
	}
	return response, []*kgo.Record{record("CONFIG", subject, config)}, s.writable(subject)
}

// changeSetting applies one member of a request to a config, and repeats it in the response.
func changeSetting(config, response members, name string, value any) error {
	_, isBool := value.(bool)
	text, isText := value.(string)
	switch {
	case value == nil:
		if _, ok := config[name]; ok && (name == compatibilityGroup || slices.Contains(contractSettings(), name)) {
			delete(config, name)
			response[name] = nil
		}
		return nil
	case name == "compatibility" || name == "compatibilityLevel":
		level := strings.ToUpper(text)
		if !validLevel(level) {
			return fail(codeInvalidLevel, "Invalid compatibility level %v. Valid values are %s", value, levels)
		}
		config["compatibilityLevel"] = level
		response["compatibility"] = level
		return nil
	case (name == "normalize" || name == "validateNewSchemas") && isBool:
	case value == false || value == "": // the default of a setting that is not supported
		return nil
	case name == compatibilityGroup && isText:
	case name == defaultMetadata || name == overrideMetadata:
		if err := checkMetadata(name, value); err != nil {
			return err
		}
	default:
		return fail(codeUnsupported, "Setting %q is not supported; the settings are %s", name, supportedSettings)
	}
	config[name] = value
	response[name] = value
	return nil
}

func (s *state) deleteConfig(subject string) (any, []*kgo.Record, error) {
	old, err := s.config(subject, false)
	if err != nil {
		return nil, nil, noSubject(subject)
	}
	return old, s.erase("CONFIG", subject, 0), s.writable(subject)
}

func (s *state) setMode(subject, mode string, force bool) (any, []*kgo.Record, error) {
	mode = strings.ToUpper(mode)
	if !slices.Contains([]string{"READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"}, mode) {
		return nil, nil, fail(codeInvalidMode,
			"Invalid mode %q. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT", mode)
	}
	if mode == "IMPORT" && !force && s.mode(subject) != mode &&
		slices.ContainsFunc(s.all(false), func(v *version) bool {
			return v.Subject == subject || contextOf(v.Subject) == subject || subject == globalContext
		}) {
		return nil, nil, fail(codeNotPermitted,
			"Cannot import since found existing subjects; set force=true to import anyway")
	}
	return members{"mode": mode}, []*kgo.Record{record("MODE", subject, members{"mode": mode})}, nil
}

func (s *state) deleteMode(subject string) (any, []*kgo.Record, error) {
	if subject != "" && s.modes[subject] == nil {
		return nil, nil, noSubject(subject)
	}
	return members{"mode": s.mode(subject)}, s.erase("MODE", subject, 0), nil
}
