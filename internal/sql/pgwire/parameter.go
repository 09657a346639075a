package pgwire

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
)

// The parameters that the server itself reads.
const (
	clientMinMessages        = "client_min_messages"
	idleInTransactionTimeout = "idle_in_transaction_session_timeout"
	intervalStyle            = "intervalstyle"
	sessionAuthorization     = "session_authorization"
	statementTimeout         = "statement_timeout"
	timeZone                 = "timezone"
	transactionIsolation     = "transaction_isolation"
	transactionReadOnly      = "transaction_read_only"

	// These stand for the flags of `ottla sql`.
	ottlaAllowStale  = "ottla.allow_stale"
	ottlaCorrections = "ottla.corrections"
	ottlaFollow      = "ottla.follow"
	ottlaGrace       = "ottla.grace"
	ottlaIdle        = "ottla.idle"
	ottlaNullOnError = "ottla.null_on_error"
	ottlaStrict      = "ottla.strict"
)

const (
	on  = "on"
	off = "off"

	isoIntervals = "iso_8601"

	maxMillis = 1<<31 - 1
)

// parameter is one of PostgreSQL's run-time parameters. A value is accepted only if the server behaves as it says.
type parameter struct {
	name    string
	initial string
	// check returns a value in its canonical form. It is nil if the parameter cannot be changed.
	check func(string) (string, error)
	// reported means that the client is told of each change.
	reported bool
	// inherits names the parameter whose value applies until this one is set, which lasts for one transaction.
	inherits string
}

// parameters returns all parameters in the order of their names.
func parameters() []parameter {
	isolation := oneOf("", readCommitted, readUncommitted, repeatableRead, serializable)
	return []parameter{
		{name: "application_name", check: anyValue, reported: true},
		{name: "bytea_output", initial: "hex", check: oneOf("", "hex")},
		{name: "client_encoding", initial: "UTF8", check: checkEncoding, reported: true},
		{name: clientMinMessages, initial: "notice", check: checkMessageLevel},
		{name: "DateStyle", initial: "ISO, MDY", check: checkDateStyle, reported: true},
		{name: "default_transaction_deferrable", initial: off, check: checkBool},
		{name: "default_transaction_isolation", initial: readCommitted, check: isolation},
		{name: "default_transaction_read_only", initial: off, check: checkBool, reported: true},
		{name: "extra_float_digits", initial: "1", check: oneOf("doubles are sent with all digits", "1", "2", "3")},
		{name: idleInTransactionTimeout, initial: "0", check: checkDuration},
		{name: "in_hot_standby", initial: off, reported: true},
		{name: "integer_datetimes", initial: on, reported: true},
		{name: "IntervalStyle", initial: "postgres", check: oneOf("", "postgres", isoIntervals), reported: true},
		{name: "is_superuser", initial: off, reported: true},
		{name: "jit", initial: off, check: checkBool},
		{name: "lc_collate", initial: "C"},
		{name: "lc_ctype", initial: "C.UTF-8"},
		{name: "lock_timeout", initial: "0", check: checkDuration}, // nothing waits for a lock
		{name: "max_identifier_length", initial: "255"},            // topics have longer names than PostgreSQL allows
		{name: "max_index_keys", initial: "32"},
		{name: ottlaAllowStale, initial: off, check: checkBool},
		{name: ottlaCorrections, initial: "0", check: checkDuration},
		{name: ottlaFollow, initial: off, check: checkBool},
		{name: ottlaGrace, initial: "1s", check: checkDuration},
		{name: ottlaIdle, initial: "10s", check: checkDuration},
		{name: ottlaNullOnError, initial: off, check: checkBool},
		{name: ottlaStrict, initial: off, check: checkBool},
		{name: "role", initial: "none", check: oneOf("a connection keeps its user", "none")},
		{name: "search_path", initial: `"$user", public`, check: anyValue},
		{name: "server_encoding", initial: "UTF8", reported: true},
		{name: "server_version", initial: "15.0", reported: true},
		{name: "server_version_num", initial: "150000"},
		{name: sessionAuthorization, check: oneOf("a connection keeps its user", "default"), reported: true},
		{name: "standard_conforming_strings", initial: on, check: oneOf("", on), reported: true},
		{name: statementTimeout, initial: "0", check: checkDuration},
		{name: "synchronous_commit", initial: on, check: anyValue}, // a write is always as durable as its topic
		{name: "TimeZone", initial: "UTC", check: checkTimeZone, reported: true},
		{name: "transaction_deferrable", check: checkBool, inherits: "default_transaction_deferrable"},
		{name: transactionIsolation, check: isolation, inherits: "default_transaction_isolation"},
		{name: transactionReadOnly, check: checkBool, inherits: "default_transaction_read_only"},
	}
}

func anyValue(text string) (string, error) { return text, nil }

// oneOf accepts some of the values that PostgreSQL has. reason may be empty.
func oneOf(reason string, values ...string) func(string) (string, error) {
	return func(text string) (string, error) {
		text = strings.ToLower(text)
		if slices.Contains(values, text) {
			return text, nil
		}
		expected := "expected " + strings.Join(values, " or ")
		if reason != "" {
			expected += ", because " + reason
		}
		return "", sqlstate.With(sqlstate.FeatureNotSupported, errors.New(expected))
	}
}

func parseBool(text string) (isOn, ok bool) {
	switch strings.ToLower(text) {
	case on, "true", "yes", "1":
		return true, true
	case off, "false", "no", "0":
		return false, true
	}
	return false, false
}

func checkBool(text string) (string, error) {
	isOn, ok := parseBool(text)
	switch {
	case !ok:
		return "", sqlstate.Errorf(sqlstate.InvalidParameterValue, "expected on or off")
	case isOn:
		return on, nil
	}
	return off, nil
}

// checkEncoding accepts SQL_ASCII, which means no conversion. As in PostgreSQL, punctuation is ignored, since asyncpg
// sends the name in quotes.
func checkEncoding(text string) (string, error) {
	switch strings.ToLower(strings.NewReplacer("-", "", "_", "", "'", "").Replace(text)) {
	case "utf8", "unicode":
		return "UTF8", nil
	case "sqlascii":
		return "SQL_ASCII", nil
	}
	return "", sqlstate.Errorf(sqlstate.FeatureNotSupported,
		"expected UTF8; for psql and other clients of libpq, set PGCLIENTENCODING=UTF8")
}

func checkMessageLevel(text string) (string, error) {
	if strings.HasPrefix(strings.ToLower(text), "debug") {
		return "debug", nil
	}
	return oneOf("", "log", "info", "notice", "warning", "error")(text)
}

// checkDateStyle accepts any order of day and month, because only dates that start with the year are read.
func checkDateStyle(text string) (string, error) {
	order := "MDY"
	for word := range strings.FieldsSeq(strings.ToUpper(strings.ReplaceAll(text, ",", " "))) {
		switch word {
		case "ISO":
		case "MDY", "DMY", "YMD":
			order = word
		default:
			return "", sqlstate.Errorf(sqlstate.FeatureNotSupported, "expected ISO")
		}
	}
	return "ISO, " + order, nil
}

func checkTimeZone(text string) (string, error) {
	zone, err := value.ParseSessionZone(text)
	return zone.Name(), err
}

// checkDuration reads milliseconds, or a number with a unit. The result is 0 or what time.ParseDuration reads.
func checkDuration(text string) (string, error) {
	units := map[string]time.Duration{
		"": time.Millisecond, "ms": time.Millisecond, "s": time.Second,
		"min": time.Minute, "h": time.Hour, "d": 24 * time.Hour,
	}
	text = strings.TrimSpace(text)
	unitName := strings.TrimLeft(text, "0123456789.")
	number, err := strconv.ParseFloat(strings.TrimSuffix(text, unitName), 64)
	unit, known := units[strings.TrimSpace(unitName)]
	millis := number * float64(unit.Milliseconds())
	if err != nil || !known || millis > maxMillis {
		return "", sqlstate.Errorf(sqlstate.InvalidParameterValue,
			"expected milliseconds, or a number with ms, s, min, h or d")
	}
	const second = 1000
	switch n := int64(millis); {
	case n == 0:
		return "0", nil
	case n%second == 0:
		return fmt.Sprintf("%ds", n/second), nil
	default:
		return fmt.Sprintf("%dms", n), nil
	}
}
