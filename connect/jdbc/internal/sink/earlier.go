package sink

import (
	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/badrecord"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// earlierDefaults returns the settings with which a sink of an earlier release goes on as before. parse is the sink's.
func earlierDefaults(parse func(connect.Config) (*settings, []connect.Problem)) []connect.EarlierDefault {
	return []connect.EarlierDefault{
		badrecord.EarlierStandIns(),
		{
			Version:  1,
			Property: "delete.enabled",
			Value:    "false",
			Applies: func(cfg connect.Config) bool {
				s, _ := parse(cfg)
				return s.debezium && s.hasRowKeys()
			},
			Risk: "the tables keep the rows that their sources have deleted",
		},
		{
			Version:  1,
			Property: warnInexactProperty,
			Value:    "true",
			Applies:  func(cfg connect.Config) bool { return !cfg.IsSet(badrecord.InexactProperty) },
			Risk:     "some values are rounded or misread with only a warning",
		},
		{
			Version:  1,
			Property: exactTypesProperty,
			Value:    "false",
			Applies: func(cfg connect.Config) bool {
				s, _ := parse(cfg)
				// A URL that is invalid or not known yet may be that of any database.
				return !s.debezium || s.create && (s.target == nil || s.target.Dialect == database.SQLite ||
					s.target.Dialect == database.MySQL && !s.replica)
			},
			Risk: "new columns may lose digits, and the JDBC sink stores captured dates as integers",
		},
	}
}
