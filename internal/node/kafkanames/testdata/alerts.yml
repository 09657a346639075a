# Rules with the conditions of Strimzi's five broker alerts. They name no metric of Ottla.
groups:
  - name: brokers
    rules:
      - alert: UnderReplicatedPartitions
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 10s
      - alert: UnderMinIsrPartitionCount
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 10s
      - alert: AbnormalControllerState
        expr: sum by (namespace, strimzi_io_name) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 10s
      - alert: OfflinePartitions
        expr: sum by (namespace, pod) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 10s
      - alert: OfflineLogDirectoryCount
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 10s
