package registry

import (
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// config returns the configuration of a subject, or the global one for "".
func (s *state) config(subject string, inherit bool) (members, error) {
	if subject != "" && !inherit && s.configs[subject] == nil {
		return nil, fail(codeNoLevel, "Subject '%s' does not have subject-level compatibility configured", subject)
	}
	config := members{}
	if inherit {
		maps.Copy(config, s.configs[""])
		maps.Copy(config, s.configs[contextOf(subject)])
	}
	maps.Copy(config, s.configs[subject])
	config["compatibilityLevel"] = s.level(subject)
	return config, nil
}

func (s *state) setConfig(subject string, req members) (any, []*kgo.Record, error) {
	config := members{}
	response := members{}
	maps.Copy(config, s.configs[subject])
	for _, name := range slices.Sorted(maps.Keys(req)) {
		_, isBool := req[name].(bool)
		level := strings.ToUpper(req.text(name))
		switch {
		case req[name] == nil:
		case name == "compatibility" || name == "compatibilityLevel":
			if !validLevel(level) {
				return nil, nil, fail(codeInvalidLevel, "Invalid compatibility level %v. Valid values are %s",
					req[name], levels)
			}
			config["compatibilityLevel"] = level
			response["compatibility"] = level
		case (name == "normalize" || name == "validateNewSchemas") && isBool:
			config[name] = req[name]
			response[name] = req[name]
		case req[name] != false && req[name] != "":
			return nil, nil, fail(
				codeUnsupported,
				"Setting %q is not supported; the settings are compatibility, and normalize and validateNewSchemas (true or false)",
				name,
			)
		}
	}
	if len(response) == 0 {
		return nil, nil, fail(
			codeInvalidLevel,
			"Invalid compatibility level: the request sets none of compatibility, normalize and validateNewSchemas",
		)
	}
	return response, []*kgo.Record{record("CONFIG", subject, config)}, s.writable(subject)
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
		return nil, nil, fail(
			codeInvalidMode,
			"Invalid mode %q. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT",
			mode,
		)
	}
	if mode == "IMPORT" && !force && s.mode(subject) != mode &&
		slices.ContainsFunc(s.all(false), func(v *version) bool {
			return v.Subject == subject || contextOf(v.Subject) == subject
		}) {
		return nil, nil, fail(
			codeNotPermitted, "Cannot import since found existing subjects; set force=true to import anyway",
		)
	}
	return members{"mode": mode}, []*kgo.Record{record("MODE", subject, members{"mode": mode})}, nil
}

func (s *state) deleteMode(subject string) (any, []*kgo.Record, error) {
	if subject != "" && s.modes[subject] == nil {
		return nil, nil, noSubject(subject)
	}
	return members{"mode": s.mode(subject)}, s.erase("MODE", subject, 0), nil
}
