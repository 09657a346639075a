package mysql

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestLogRetentionOfEachService(t *testing.T) {
	const seconds = "binlog_expire_logs_seconds"
	for _, c := range []struct {
		v      variables
		kept   time.Duration // negative: for ever
		remedy string
	}{
		{variables{"version": "8.4.0", seconds: "3600"}, time.Hour, "SET PERSIST " + seconds + " = 604800;"},
		{variables{"version": "8.4.0", seconds: "0"}, -1, "SET PERSIST"},
		{variables{"version": "8.4.0", seconds: "60", "binlog_expire_logs_auto_purge": "OFF"}, -1, "SET PERSIST"},
		{variables{"version": "5.7.44", "expire_logs_days": "2"}, 48 * time.Hour, "SET GLOBAL expire_logs_days = 7;"},
		{variables{"version": "8.0.39-azure", seconds: "0"}, 0, seconds + " = 604800 in the server parameters"},
		{variables{"basedir": "/rdsdbbin/mysql/", seconds: "2592000"}, 0, "'binlog retention hours', 168"},
		{variables{"aurora_version": "3.05.2", amazonSetting: "48"}, 48 * time.Hour, "rds_set_configuration"},
	} {
		kept, limited := c.v.logRetention()
		if limited != (c.kept >= 0) || limited && kept != c.kept || !strings.Contains(c.v.howToKeepLog(), c.remedy) {
			t.Errorf("%v: kept for %v (limited: %v); %s", c.v, kept, limited, c.v.howToKeepLog())
		}
	}
}

// warnsOfShortRetention follows the advice, and also reads a table like Amazon's.
func warnsOfShortRetention(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY)", "SET GLOBAL binlog_expire_logs_seconds = 7200")
	problems := fmt.Sprint(validate(d.Context(), d.env()))
	_, advice, found := strings.Cut(strings.TrimSuffix(problems, "]"), "run: ")
	if !found || !strings.Contains(problems, "deletes its binary log after 2h") {
		d.Fatalf("got %s", problems)
	}
	d.exec(advice)
	if problems := validate(d.Context(), d.env()); len(problems) > 0 {
		d.Errorf("after %s: %v", advice, problems)
	}

	s, _ := newSettings(d.env().Config)
	c, err := open(d.Context(), d.env())
	if err != nil {
		d.Fatal(err)
	}
	defer c.close()
	for _, step := range [][2]string{
		{"DO 0", "GRANT SELECT ON mysql.rds_configuration"},
		{"CREATE TABLE mysql.rds_configuration AS SELECT 'binlog retention hours' name, NULL + 0 value", "as soon as"},
		{"UPDATE mysql.rds_configuration SET value = 24", "[]"},
	} {
		d.exec(step[0])
		in := &inspection{settings: s, conn: c}
		in.checkRetention(variables{"aurora_version": "3.05.2"})
		if got := fmt.Sprint(in.problems); !strings.Contains(got, step[1]) {
			d.Errorf("after %s: %s", step[0], got)
		}
	}
	d.exec("DROP TABLE mysql.rds_configuration")
}
