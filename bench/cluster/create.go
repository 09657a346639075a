package main

import (
	"context"
	"fmt"
	"time"
)

// create measures the creation of many partitions, until every node knows their leaders. It creates
// topics of 1,000 partitions, because Apache Kafka rejects 10,000 in one request.
func (c *cluster) create(ctx context.Context) error {
	began := time.Now()
	cpu := c.cpu()
	for i, left := 0, c.b.partitions; left > 0; i, left = i+1, left-1000 {
		if err := c.topic(ctx, fmt.Sprint("many-", i), int32(min(left, 1000)), 1); err != nil {
			return err
		}
	}
	fmt.Fprintf(c.b.out, "creation of %d partitions, 1 replica each\t%s\t%.2f s\t%.2f broker CPU s\n",
		c.b.partitions, c.side, time.Since(began).Seconds(), (c.cpu() - cpu).Seconds())
	return nil
}
