package transform

import (
	"errors"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/text/java"
)

const patternDoc = " It has Java's syntax, without lookaround, backreferences and possessive quantifiers, and must match the whole name."

func regexRouter() plugin {
	return plugin{
		Class: classPrefix + "RegexRouter",
		Doc:   "Renames the topic of a record if it matches a regular expression.",
		Config: connect.ConfigDef{
			{Name: "regex", Required: true, Check: reshape.CheckPattern, Doc: "The regular expression." + patternDoc},
			{Name: "replacement", Required: true, Doc: "The new topic, in which `$1` and `${name}` stand for groups."},
		},
		New: func(env connect.Env) (connect.Transform, error) {
			router, err := reshape.NewRouter(env.Config.String("regex"), env.Config.String("replacement"))
			return change(func(r *connect.Record, _ *connect.Origin) error {
				r.Topic, _ = router.Route(r.Topic)
				return nil
			}), err
		},
	}
}

func checkDatePattern(pattern string) error {
	_, err := java.NewDateFormat(pattern)
	return err
}

func timestampRouter() plugin {
	return plugin{
		Class: classPrefix + "TimestampRouter",
		Doc:   "Renames the topic of a record after its timestamp, for example to write to one table or index per day.",
		Config: connect.ConfigDef{
			{
				Name:    "topic.format",
				Default: "${topic}-${timestamp}",
				Doc:     "The new topic, with the placeholders `${topic}` and `${timestamp}`.",
			},
			{
				Name:    "timestamp.format",
				Default: "yyyyMMdd",
				Check:   checkDatePattern,
				Doc:     "A pattern of Java's SimpleDateFormat, applied in UTC and in English.",
			},
		},
		New: func(env connect.Env) (connect.Transform, error) {
			template := env.Config.String("topic.format")
			format, err := java.NewDateFormat(env.Config.String("timestamp.format"))
			return change(func(r *connect.Record, _ *connect.Origin) error {
				if r.Timestamp.IsZero() {
					return errors.New("the record has no timestamp")
				}
				r.Topic = strings.ReplaceAll(
					strings.ReplaceAll(template, "${topic}", r.Topic),
					"${timestamp}",
					string(format.Append(nil, r.Timestamp.UTC())),
				)
				return nil
			}), err
		},
	}
}

type dropAll struct{}

func (dropAll) Apply(*connect.Record, *connect.Origin) (bool, error) { return false, nil }

func filter() plugin {
	return plugin{
		Class: classPrefix + "Filter",
		Doc:   "Drops every record that it is applied to. Use it with a predicate.",
		New:   func(connect.Env) (connect.Transform, error) { return dropAll{}, nil },
	}
}

type test func(r *connect.Record) bool

func (t test) Test(r *connect.Record) bool { return t(r) }

func topicNameMatches() connect.Plugin[connect.Predicate] {
	return connect.Plugin[connect.Predicate]{
		Class: classPrefix + "predicates.TopicNameMatches",
		Doc:   "Selects the records whose topic matches a regular expression.",
		Config: connect.ConfigDef{
			{Name: "pattern", Required: true, Check: reshape.CheckPattern, Doc: "The regular expression." + patternDoc},
		},
		New: func(env connect.Env) (connect.Predicate, error) {
			router, err := reshape.NewRouter(env.Config.String("pattern"), "")
			return test(func(r *connect.Record) bool {
				_, matched := router.Route(r.Topic)
				return matched
			}), err
		},
	}
}

func hasHeaderKey() connect.Plugin[connect.Predicate] {
	return connect.Plugin[connect.Predicate]{
		Class:  classPrefix + "predicates.HasHeaderKey",
		Doc:    "Selects the records that have a header with a given name.",
		Config: connect.ConfigDef{{Name: "name", Required: true, Doc: "The name of the header."}},
		New: func(env connect.Env) (connect.Predicate, error) {
			name := env.Config.String("name")
			return test(func(r *connect.Record) bool {
				return slices.ContainsFunc(r.Headers, func(h connect.Header) bool { return h.Name == name })
			}), nil
		},
	}
}

func recordIsTombstone() connect.Plugin[connect.Predicate] {
	return connect.Plugin[connect.Predicate]{
		Class: classPrefix + "predicates.RecordIsTombstone",
		Doc:   "Selects the records whose value is null.",
		New: func(connect.Env) (connect.Predicate, error) {
			return test(func(r *connect.Record) bool { return r.Value == nil }), nil
		},
	}
}
