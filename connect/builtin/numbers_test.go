package builtin_test

import (
	"regexp"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/builtin"
)

// A property that has no effect here must be validated too, as Kafka Connect does.
func TestEveryNumberIsValidated(t *testing.T) {
	numericName := regexp.MustCompile(`^[^*]*[._](ms|seconds|size|bytes|rows|records|threads|attempts|retries|port)$`)
	numericTypes := []connect.PropertyType{connect.PropertyInt, connect.PropertyLong, connect.PropertyDouble}
	check := func(class string, def connect.ConfigDef) {
		for _, p := range def {
			isNumber := numericName.MatchString(p.Name) || slices.Contains(numericTypes, p.Type)
			if !isNumber || p.Name == "legacy.snapshot.max.threads" { // it is a switch
				continue
			}
			_, problems := def.Parse(map[string]string{p.Name: "many"})
			if !slices.ContainsFunc(problems, func(found connect.Problem) bool { return found.Property == p.Name }) {
				t.Errorf("%s accepts %s=many", class, p.Name)
			}
		}
	}
	plugins := builtin.Plugins()
	for _, p := range plugins.Connectors {
		check(p.Class, p.Config)
	}
	for _, p := range plugins.Converters {
		check(p.Class, p.Config)
	}
	for _, p := range plugins.Transforms {
		check(p.Class, p.Config)
	}
	for _, p := range plugins.Predicates {
		check(p.Class, p.Config)
	}
}
