package syntax_test

import (
	"errors"
	"testing"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
)

// The tests of package pgwire run the commands. These are the ones that it does not support.
var rejectedCommands = map[string]sqlstate.Code{
	"COPY t FROM STDIN":                       sqlstate.FeatureNotSupported,
	"COPY t TO 'file'":                        sqlstate.FeatureNotSupported,
	"COPY t TO STDOUT BINARY HEADER":          sqlstate.FeatureNotSupported,
	"COPY (DROP TABLE t) TO STDOUT":           sqlstate.SyntaxError,
	"DECLARE c SCROLL CURSOR FOR SELECT 1":    sqlstate.FeatureNotSupported,
	"DECLARE c CURSOR FOR DROP TABLE t":       sqlstate.SyntaxError,
	"FETCH RELATIVE 5 FROM c":                 sqlstate.FeatureNotSupported,
	"FETCH 1.5 c":                             sqlstate.SyntaxError,
	"FETCH c WITH (wait = 1)":                 sqlstate.SyntaxError,
	"SUBSCRIBE":                               sqlstate.SyntaxError,
	"SUBSCRIBE (INSERT INTO t SELECT 1 AS n)": sqlstate.SyntaxError,
	"EXECUTE p ()":                            sqlstate.SyntaxError,
	"LISTEN x":                                sqlstate.FeatureNotSupported,
	"BEGIN READ":                              sqlstate.SyntaxError,
}

func TestRejectedCommands(t *testing.T) {
	for text, want := range rejectedCommands {
		if _, err := syntax.ParseCommands(text); sqlstate.Of(err) != want {
			t.Errorf("%s: got %v, want the code %s", text, err, want)
		}
	}
}

func FuzzParseCommands(f *testing.F) {
	for text := range rejectedCommands {
		f.Add(text)
	}
	f.Add(`BEGIN ISOLATION LEVEL READ COMMITTED, READ ONLY; SET LOCAL a.b TO -1, 'x'; SHOW TIME ZONE; ROLLBACK TO s;
		DECLARE c NO SCROLL CURSOR WITH HOLD FOR SUBSCRIBE a.b; FETCH ALL c WITH (timeout = '1s'); DISCARD ALL;
		PREPARE p (int[]) AS SELECT $1; EXECUTE p (ARRAY[1]); COPY (SUBSCRIBE (SELECT 1)) TO STDOUT WITH CSV HEADER`)
	f.Fuzz(func(t *testing.T, text string) {
		_, err := syntax.ParseCommands(text)
		if err != nil && sqlstate.Of(err) == "" {
			t.Errorf("%q has no SQLSTATE", err)
		}
		var located *syntax.Error
		if errors.As(err, &located) && (located.Start > located.End || located.End > len(text)) {
			t.Errorf("the error %q is at %v", located.Message, located.Span)
		}
	})
}
