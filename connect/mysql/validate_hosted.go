package mysql

import (
	"fmt"
	"strings"
)

// hosting adapts the advice in validation errors to the service that runs the server. If binlog_format is wrong, "run
// SET PERSIST" is of no use on Amazon RDS: a hosted service denies that statement and has no option file, and the user
// must edit a parameter group instead. The service affects only these messages, and the
// check in retention.go.
type hosting struct {
	parameters string // where the user changes the server's variables; empty for a server that the user runs
	enableLog  string // how to turn the binary log on
	amazon     bool   // RDS and Aurora have their own setting for the retention of the binary log
	azure      bool   // Azure gives binlog_expire_logs_seconds=0 another meaning
}

// hosting recognizes the service from the server's variables. The default is a server that the user runs.
func (v variables) hosting() hosting {
	switch {
	// Aurora comes first, because its basedir also matches the test for RDS.
	case v["aurora_version"] != "":
		return hosting{
			parameters: "the parameter group of the Aurora cluster",
			enableLog: "set binlog_format=ROW in the parameter group of the Aurora cluster, " +
				"reboot its writer, and connect to that",
			amazon: true,
		}
	case strings.HasPrefix(v["basedir"], "/rdsdbbin/"):
		return hosting{
			parameters: "the parameter group of the RDS instance",
			enableLog:  "turn on automated backups of the RDS instance, with a retention of at least one day",
			amazon:     true,
		}
	case strings.Contains(v["version"], "-google"):
		return hosting{
			parameters: "the database flags of the Cloud SQL instance",
			enableLog:  "enable point-in-time recovery for the Cloud SQL instance",
		}
	case strings.Contains(v["version"], "-azure"):
		return hosting{
			parameters: "the server parameters in Azure",
			enableLog:  "connect to the primary server",
			azure:      true,
		}
	}
	return hosting{
		enableLog: "remove skip-log-bin from the server's options, set log-bin and server-id, and restart it",
	}
}

// howToSet returns the instructions for setting a global variable. They include reconnecting the applications, because
// an open session keeps the value that it started with.
func (v variables) howToSet(name, value string) string {
	switch place := v.hosting().parameters; {
	case place != "":
		return fmt.Sprintf("set %s to '%s' in %s, restart the server if the change is pending, "+
			"and reconnect the applications", name, value, place)
	case v.isMariaDB() || strings.HasPrefix(v["version"], "5."):
		// These servers lack SET PERSIST, and SET GLOBAL lasts only until a restart.
		return fmt.Sprintf("run: SET GLOBAL %s = '%s'; set it in the server's options too, "+
			"and reconnect the applications", name, value)
	}
	return fmt.Sprintf("run: SET PERSIST %s = '%s'; then reconnect the applications", name, value)
}
