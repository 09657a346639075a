package cdc

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
)

const convertingProperty = "event.converting.failure.handling.mode"

// ConvertingMode returns what happens to a value that no record can hold: fail, warn or skip. By
// default its row fails, unless the row would then be skipped, which loses more than the value.
func ConvertingMode(cfg connect.Config) string {
	skipsRows := cfg.String("event.processing.failure.handling.mode") != "fail" ||
		strings.EqualFold(strings.TrimSpace(cfg.Original()["errors.tolerance"]), "all")
	if skipsRows && !cfg.IsSet(convertingProperty) {
		return "warn"
	}
	return cfg.String(convertingProperty)
}

// NullInstead adds the remedy that every optional column has to the error of a value.
func NullInstead(cause error) error {
	return fmt.Errorf("%w; to write null instead, set %s=warn", cause, convertingProperty)
}
