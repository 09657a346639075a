package mysql

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// This file checks how long the server keeps its binary log. Unlike a replication slot of PostgreSQL, a connector holds
// no log back. By default Amazon RDS deletes a file within minutes, so a first copy of an hour would end with "the
// binary log has been purged", and so would every later attempt.

const (
	// shortestRetention lets a connector survive a night's outage.
	shortestRetention = 24 * time.Hour
	// advisedRetention is the most that Amazon RDS allows.
	advisedRetention = 7 * 24 * time.Hour

	amazonSetting = "binlog retention hours"
)

// checkRetention only warns, because a connector that keeps up works with any retention.
func (in *inspection) checkRetention(v variables) {
	if v.hosting().amazon {
		hours, err := in.conn.queryMap("SELECT name, value FROM mysql.rds_configuration")
		if err != nil {
			in.warn("database.user", "cannot check how long the server keeps its binary log: %v; "+
				"run: GRANT SELECT ON mysql.rds_configuration TO %s;", err, in.account)
			return
		}
		v[amazonSetting] = hours[amazonSetting]
	}
	kept, limited := v.logRetention()
	if !limited || kept >= shortestRetention {
		return
	}
	when := "as soon as it can"
	if kept > 0 {
		when = "after " + kept.String()
	}
	in.warn("database.hostname", "the server deletes its binary log %s, so a pause of the connector or a long first "+
		"copy loses changes; %s", when, v.howToKeepLog())
}

// logRetention returns how long the server keeps a file of the binary log, unless it keeps the files for ever.
func (v variables) logRetention() (kept time.Duration, limited bool) {
	duration := func(name string, unit time.Duration) time.Duration {
		n, _ := strconv.ParseFloat(v[name], 64) // 0 if the server lacks the variable, or Amazon's setting is NULL
		return time.Duration(n * float64(unit))
	}
	if v.hosting().amazon { // the service ignores the server's variables
		return duration(amazonSetting, time.Hour), true
	}
	if kept = duration("binlog_expire_logs_seconds", time.Second); kept == 0 {
		kept = duration("expire_logs_days", 24*time.Hour)
	}
	return kept, v.hosting().azure || kept > 0 && v["binlog_expire_logs_auto_purge"] != "OFF"
}

// howToKeepLog returns the instruction for keeping the binary log for a week.
func (v variables) howToKeepLog() string {
	setting := fmt.Sprint("binlog_expire_logs_seconds = ", int(advisedRetention.Seconds()))
	if v["binlog_expire_logs_seconds"] == "" && !v.hosting().azure { // before MySQL 8.0 and MariaDB 10.6
		setting = fmt.Sprint("expire_logs_days = ", int(advisedRetention/(24*time.Hour)))
	}
	switch service := v.hosting(); {
	case service.amazon:
		return fmt.Sprintf("run: CALL mysql.rds_set_configuration('%s', %.0f);",
			amazonSetting, advisedRetention.Hours())
	case service.parameters != "":
		return "set " + setting + " in " + service.parameters
	case v.isMariaDB() || strings.HasPrefix(v["version"], "5."):
		return "add " + setting + " to the server's options, and run: SET GLOBAL " + setting + ";"
	}
	return "run: SET PERSIST " + setting + ";"
}
