package config

import (
	"errors"
	"fmt"
	"strings"
)

// Reply returns the error message to send to a client. It uses Apache Kafka's wording if Kafka has
// a message for the error, because scripts and tools match it.
func Reply(err error) string {
	var worded interface{ Reply() string }
	if errors.As(err, &worded) {
		return worded.Reply()
	}
	return err.Error()
}

// unknownError is an ErrUnknown with Kafka's message for clients.
type unknownError struct {
	error
	reply string
}

// unknownKey returns the error for an unknown config name. The parameter what names the kind of
// config, and kafka is the start of Apache Kafka's message for this error.
func unknownKey(key string, in *table, what, kafka string) error {
	hint := suggest(key, in)
	return unknownError{fmt.Errorf("%w: %s is not %s%s", ErrUnknown, key, what, hint), kafka + ": " + key + hint}
}

func (e unknownError) Reply() string { return e.reply }
func (e unknownError) Unwrap() error { return e.error }

// typeReply returns Apache Kafka's error text for a value that cannot be parsed as the given type,
// or "" if there is none.
func typeReply(t Type) string {
	if t == Boolean {
		return "Expected value to be either true or false"
	}
	if name := strings.ToUpper(t.String()); name == "INT" || name == "SHORT" || name == "LONG" || name == "DOUBLE" {
		return "Not a number of type " + name
	}
	return ""
}
