package mysql

import (
	"fmt"
	"strings"
)

// hosting has the remedies for a hosted service, which denies SET GLOBAL and has no file of options.
type hosting struct {
	parameters string // where the user changes the server's variables; empty for a server that the user runs
	enableLog  string // how to turn the binary log on
}

// hosting returns the service that runs the server.
func (v variables) hosting() hosting {
	switch {
	case v["aurora_version"] != "":
		return hosting{
			parameters: "the parameter group of the Aurora cluster",
			enableLog: "set binlog_format=ROW in the parameter group of the Aurora cluster, " +
				"reboot its writer, and connect to that",
		}
	case strings.HasPrefix(v["basedir"], "/rdsdbbin/"):
		return hosting{
			parameters: "the parameter group of the RDS instance",
			enableLog:  "turn on automated backups of the RDS instance, with a retention of at least one day",
		}
	case strings.Contains(v["version"], "-google"):
		return hosting{
			parameters: "the database flags of the Cloud SQL instance",
			enableLog:  "enable point-in-time recovery for the Cloud SQL instance",
		}
	case strings.Contains(v["version"], "-azure"):
		return hosting{parameters: "the server parameters in Azure", enableLog: "connect to the primary server"}
	}
	return hosting{
		enableLog: "remove skip-log-bin from the server's options, set log-bin and server-id, and restart it",
	}
}

// howToSet returns the remedy that gives a global variable a value.
func (v variables) howToSet(name, value string) string {
	switch place := v.hosting().parameters; {
	case place != "":
		return fmt.Sprintf("set %s to '%s' in %s, restart the server if the change is pending, "+
			"and reconnect the applications", name, value, place)
	case v.isMariaDB() || strings.HasPrefix(v["version"], "5."):
		return fmt.Sprintf("run: SET GLOBAL %s = '%s'; set it in the server's options too, "+
			"and reconnect the applications", name, value)
	}
	return fmt.Sprintf("run: SET PERSIST %s = '%s'; then reconnect the applications", name, value)
}
