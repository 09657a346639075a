package errcode

import "strings"

// OfRelease110 returns the code of a message of release 1.1.0, which sends none, or "". Without it, a rolling upgrade
// would fail a backup or a capture that should go on, and health would show the values of rows.
//
// Commands and nodes of 1.1.0 look for the same words in the messages of this release.
func OfRelease110(message string) Code {
	for _, known := range []struct {
		words string
		code  Code
	}{
		// These come first, because the values that they quote can have any words.
		{"a row has an error", FailingRow},
		{" rows have the key (", DuplicateKey},
		{", row (", UnknownValue},

		{"The service is paused: ", ServicePaused},
		{"timeout waiting for the task of connector ", TaskTimeout},
		{"the connector captures no table", NotCaptured},
		{"set connector.class=io.debezium.connector.mariadb.MariaDbConnector", IsMariaDB},
		{"another broker has become the coordinator of backups", CoordinatorMoved},
	} {
		if strings.Contains(message, known.words) {
			return known.code
		}
	}
	return ""
}
