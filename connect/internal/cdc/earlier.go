package cdc

import "ottla.dev/ottla/connect"

// EarlierDefaults returns those that PostgreSQL, MySQL and MariaDB share.
func EarlierDefaults() []connect.EarlierDefault {
	return []connect.EarlierDefault{
		{
			Version:  1,
			Property: RenamedTablesProperty,
			Value:    "warn",
			Applies: func(cfg connect.Config) bool {
				s, _ := NewSettings(cfg) // an invalid config starts no task
				return s.allowsAliases()
			},
			Risk: "the topic of a renamed table gets no more changes",
		},
		{
			Version:  1,
			Property: LargeValuesProperty,
			Value:    "placeholder",
			Risk:     "an update can have a placeholder in place of an unchanged large value",
		},
		{
			Version:  1,
			Property: columnRulesProperty,
			Value:    "false",
			Applies: func(cfg connect.Config) bool {
				s, _ := NewSettings(cfg)
				return s.HidesColumns()
			},
			Risk: "keys can have the clear values of a hidden column, and SQL merges rows whose masked keys are equal",
		},
	}
}
