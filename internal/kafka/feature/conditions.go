package feature

// ConditionsTag is a tagged field that asks a node for its conditions. The response has the same tag, holding a list of
// condition.Report as JSON. Apache Kafka skips it.
//
// In a DescribeLogDirs request with the value OfNode, it asks for the broker's own report. With
// OfControllers, it asks for the reports of the dedicated controllers, which clients cannot reach.
// Either response lists no directories, so that it needs no disk. The broker collects the
// controllers' reports with the tag in DescribeCluster requests. Any other value is ignored, because
// another client might use the tag number for its own purpose.
const (
	ConditionsTag = 10_030
	OfNode        = "node"
	OfControllers = "controllers"
)
