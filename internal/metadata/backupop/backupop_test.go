package backupop_test

import (
	"context"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/errcode"
)

func TestABackupStartsAgainOnlyIfItsCoordinatorHasMoved(t *testing.T) {
	const moved = "another broker has become the coordinator of backups; run the backup again"
	for _, c := range []struct {
		failure          backupop.Progress
		failures, starts int
	}{
		{backupop.Progress{Error: "any words", Code: errcode.CoordinatorMoved}, 1, 2},
		{backupop.Progress{Error: "any words", Code: errcode.CoordinatorMoved}, 100, 4},
		{backupop.Progress{Error: moved, Code: errcode.Other}, 1, 1},
		{backupop.Progress{Error: "the store is full"}, 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			starts := 0
			table := new(operation.Table)
			operation.Handle(table, backupop.Start, acl.Alter,
				func(context.Context, operation.Caller, struct{}) (backupop.Ticket, error) {
					starts++
					return backupop.Ticket{}, nil
				})
			operation.Handle(table, backupop.Poll, acl.Describe,
				func(context.Context, operation.Caller, backupop.Ticket) (backupop.Progress, error) {
					if starts <= c.failures {
						return c.failure, nil
					}
					return backupop.Progress{Point: new(backupop.Point)}, nil
				})
			_, err := backupop.Run(t.Context(), table, nil)
			if starts != c.starts || (err == nil) != (c.starts > c.failures) {
				t.Errorf("%+v: %d starts, and the error %v", c, starts, err)
			}
		})
	}
}
