package badrecord

import "ottla.dev/ottla/connect"

// StandInsProperty decides what a sink does with an exact value that its target cannot hold, such as NaN for a column
// of decimals. Package exactvalue describes exact values and their stand-ins.
const StandInsProperty = "ottla.stand.ins"

// AcceptStandIns is the setting that the error of such a value names.
const AcceptStandIns = StandInsProperty + "=accept"

// StandIns defines StandInsProperty for a sink.
func StandIns(group string) connect.Property {
	return connect.Property{
		Name:    StandInsProperty,
		Default: "reject",
		Values:  []string{"reject", "accept"},
		Group:   group,
		Doc: "Whether a record is bad if a column cannot hold its [exact value](../capture-reference.md#exact-values), " +
			"or the column gets the stand-in, such as null for NaN.",
	}
}

// AcceptsStandIns reports whether a config has AcceptStandIns.
func AcceptsStandIns(cfg connect.Config) bool { return cfg.String(StandInsProperty) == "accept" }

// EarlierStandIns keeps a sink running that has written stand-ins before records had exact values. A sink of
// `ottla connect capture` has got none, because its source suspended the table instead.
func EarlierStandIns() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: StandInsProperty,
		Value:    "accept",
		Applies:  func(cfg connect.Config) bool { return cfg.Original()["ottla.copy.of"] == "" },
		Risk:     "a column that cannot hold a value, such as NaN, gets null or an approximation",
	}
}
