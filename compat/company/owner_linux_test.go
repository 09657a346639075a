package company_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// A capture has no file that its new owner could store again.
func TestARepeatedCaptureTakesOverFromADeletedUser(t *testing.T) {
	testbed.Require(t)
	c := &cluster{t: t, name: "prod", program: testbed.Ottla(t)}
	c.prepare(productionPorts, nil)
	c.start(c.nodes...)
	server := testbed.StartPostgres(t)
	server.Exec("postgres", "CREATE DATABASE shop")
	server.Exec("shop", "CREATE TABLE orders (id int PRIMARY KEY)", "INSERT INTO orders VALUES (1)")

	const owner = "bob"
	c.createApp(owner, "--consume", "*")
	c.run("acl", "add", "--principal", "User:"+owner, "--operation", "all", "--cluster", "--topic", "*", "--group", "*",
		"--transactional-id", "*")
	capture := []string{"connect", "capture", server.URL("shop"), "orders", "--no-sql"}
	c.await("shop", append(capture, "--command-config", c.settings(owner))...)
	c.run("user", "delete", owner, "--yes")
	c.eventually(func() error {
		if out, _ := c.try("connect", "status", "shop"); !strings.Contains(out, "waits for a new owner") {
			return fmt.Errorf("the status is %s", out)
		}
		return nil
	})

	server.Exec("shop", "INSERT INTO orders VALUES (4711)")
	c.run(capture...)
	c.await("4711", "consume", "shop.public.orders", "--end", "-o", "{key}")
}
