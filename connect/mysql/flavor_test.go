package mysql

import (
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// eachServer runs a test for MySQL 8.4 and for MariaDB, with a function that starts a server with GTIDs.
func eachServer(t *testing.T, test func(t *testing.T, start func(options ...string) *server)) {
	t.Run("mysql", func(t *testing.T) {
		test(t, func(options ...string) *server {
			options = append(options, "--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--performance-schema=OFF")
			return &server{MySQL: testbed.StartMySQLVersion(t, "8.4", options...)}
		})
	})
	t.Run("mariadb", func(t *testing.T) {
		test(t, func(options ...string) *server { return startMariaDB(t, options...) })
	})
}
