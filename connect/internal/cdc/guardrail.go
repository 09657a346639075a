package cdc

import (
	"fmt"

	"ottla.dev/ottla/connect"
)

// A filter that is too wide can select thousands of tables by accident, each of which gets a topic. Debezium's
// guardrail properties let the user limit that number. By default there is no limit, and exceeding a limit only warns.

const (
	guardrailLimit  = "guardrail.collections.max"
	guardrailAction = "guardrail.collections.limit.action"
)

// GuardrailProperties returns the properties that CheckGuardrail applies.
func GuardrailProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:    guardrailLimit,
			Type:    connect.PropertyInt,
			Default: "0",
			Check:   connect.AtLeast(0),
			Doc:     "The most tables that the filters may select. 0 means no limit.",
		},
		{
			Name:    guardrailAction,
			Default: "warn",
			Values:  []string{"warn", "fail"},
			Doc:     "Whether more tables are a warning, or fail validation and the task's start.",
		},
	}
}

// CheckGuardrail returns a problem if more tables are captured than the configuration allows.
func CheckGuardrail(cfg connect.Config, captured int) []connect.Problem {
	limit := cfg.Int(guardrailLimit)
	if limit == 0 || int64(captured) <= limit {
		return nil
	}
	return []connect.Problem{{
		Property: guardrailLimit,
		Warning:  cfg.String(guardrailAction) == "warn",
		Message: fmt.Sprintf("%d tables are captured, but the limit is %d; narrow the filters, or raise it",
			captured, limit),
	}}
}
