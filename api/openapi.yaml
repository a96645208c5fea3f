openapi: 3.1.0
info:
  title: Muster
  version: 0.1.0
  summary: The HTTP API of Muster, a service registry.
  description: |
    Any node in a cluster can handle any request. [API concepts](api-concepts.md) explains the guarantees, with examples. This document
    does not cover [Consul's API](consul.md) or the [dashboard](dashboard.md) at `/ui/`, to which `/` and `/ui` redirect. Links are
    relative to `docs/reference` in Muster's source.

    - Bodies are JSON in UTF-8 with names in `snake_case`. `Content-Type` is `application/json`, another `application/...+json`, or absent;
      the type of `curl -d` is accepted too. Compressed bodies are refused.
    - Requests are parsed strictly. An unknown field or parameter (`Port` is not `port`), a duplicate field, an empty or wrongly repeated
      parameter, and text after the JSON object are `invalid_request`. A field that is `null` is treated as omitted.
    - Later versions may add fields to responses, and values to enumerations. Ignore those that you do not know.
    - String length limits are measured in UTF-8 bytes.
    - Every path that supports `GET` also supports `HEAD`. Paths are never cleaned or redirected.
    - Every request may have the `Muster-Cluster` header. It is listed only for writes, where it matters most.
    - Every response has `Cache-Control: no-store` and `X-Content-Type-Options: nosniff`.
    - An insecure cluster needs no credentials. A [secure cluster](../guides/security.md) has HTTPS, and each call needs credentials with
      the permission that its description names.
  license: {name: Apache License 2.0, identifier: Apache-2.0}
servers:
  - url: ..
    description: The node that served this document. The URL is relative, so it preserves a proxy's path prefix.
  - url: http://127.0.0.1:7300
    description: The first node of `muster dev`.
security:
  - token: []
  - operatorCertificate: []
  - {}
tags:
  - {name: discovery, description: Find services and their instances.}
  - {name: instances, description: Register instances and keep them up to date.}
  - {name: watches, description: Follow changes as a stream of events.}
  - {name: policies, description: 'Traffic splits, timeouts and retries for calls to a service.'}
  - {name: activity, description: 'Change history, and the callers and watchers of a service.'}
  - {name: cluster, description: Inspect and change the cluster itself.}
  - {name: tokens, description: Tokens and permissions in a secure cluster.}
  - {name: identity, description: Service certificates and the callers that have connected to a service.}
  - {name: node, description: 'Probes, metrics and the OpenAPI document.'}

paths:
  /v1/services:
    get:
      operationId: listServices
      tags: [discovery]
      summary: List services
      description: >-
        Counts the matching instances of each service that the caller may read. Services with no matching instances are omitted. Permission:
        any token.
      parameters:
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The services.
          headers: &readHeaders
            Muster-Node: {$ref: '#/components/headers/Muster-Node'}
            Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
            Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
            Muster-Index: {$ref: '#/components/headers/Muster-Index'}
            Muster-Age: {$ref: '#/components/headers/Muster-Age'}
          content: {application/json: {schema: {$ref: '#/components/schemas/ServiceList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: discover
      tags: [discovery]
      summary: Find the instances of a service
      description: 'By default, returns the instances that are healthy and not in maintenance. Permission: `read` on the service.'
      parameters:
        - $ref: '#/components/parameters/status'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The matching instances. The list may be empty.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/ServiceInstances'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`service_not_found`: the service has no instance at all.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: register
      tags: [instances]
      summary: Register an instance
      description: >-
        Like `PUT /v1/services/{service}/instances/{id}`, but the ID is optional and is given in the body. Permission: `write` on the
        service, and `checks` for checks other than those of type `ttl`.
      parameters:
        - $ref: '#/components/parameters/reregister'
        - $ref: '#/components/parameters/with_report'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Registration'}}}
      responses:
        '200': {$ref: '#/components/responses/Replaced'}
        '201': {$ref: '#/components/responses/Created'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    get:
      operationId: getInstance
      tags: [discovery]
      summary: Get an instance
      description: 'Returns the instance regardless of its status. Permission: `read` on the service.'
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The instance.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        default: {$ref: '#/components/responses/Problem'}
    put:
      operationId: registerAs
      tags: [instances]
      summary: Register an instance with a given ID
      description: >-
        Creates or replaces the instance and renews its lease. Sending the same document again changes nothing, not even `modify_index`.
        Replacing an instance preserves `maintenance` and `create_index`. It also preserves `reported` and the results of checks whose
        target is unchanged, unless the address or port changes or the lease has expired, in which case they describe a different process. A
        report sent with a `registration_id` is also cleared when the instance is registered with a different one. Permission: `write` on
        the service, and `checks` for checks other than those of type `ttl`.
      parameters:
        - $ref: '#/components/parameters/reregister'
        - $ref: '#/components/parameters/with_report'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Registration'}}}
      responses:
        '200': {$ref: '#/components/responses/Replaced'}
        '201': {$ref: '#/components/responses/Created'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}
    delete:
      operationId: deregister
      tags: [instances]
      summary: Deregister an instance
      description: 'Permission: `write` on the service.'
      parameters:
        - name: drain
          in: query
          description: >-
            After the deregistration, wait up to this time until all [acknowledging watches](api-concepts.md#acknowledging) of the service,
            on all nodes, have confirmed it. More than `0s`, and at most `1m`.
          schema: {$ref: '#/components/schemas/Duration'}
        - name: registration_id
          in: query
          schema: {$ref: '#/components/schemas/RegistrationID'}
          description: Fail with `superseded` if the instance has a different registration ID.
        - name: exit_status
          in: query
          schema: {type: integer, minimum: 0, maximum: 255}
          description: >-
            The process exited unexpectedly with this status. The history records the exit with the cause `exited`, or under `start_failed`
            if the instance never became healthy.
        - name: exit_signal
          in: query
          schema: {$ref: '#/components/schemas/Signal'}
          description: The signal that terminated the process. Use it instead of `exit_status`.
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The instance is deregistered, even if some watches have not confirmed it.
          headers: &headers
            Muster-Node: {$ref: '#/components/headers/Muster-Node'}
            Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
            Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
            Muster-Index: {$ref: '#/components/headers/Muster-Index'}
          content: {application/json: {schema: {$ref: '#/components/schemas/DeregisterResponse'}}}
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/failed-starts:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: reportFailedStart
      tags: [instances]
      summary: Report a process that exited before registering
      description: >-
        Adds a transition with the cause `start_failed` to the [history](history.md). No instance is changed, even if one has the same ID.
        This request is sent by `muster run`. Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/FailedStart'}}}
      responses:
        '200':
          description: The exit is recorded.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/FailedStartResponse'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}/health:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    put:
      operationId: reportHealth
      tags: [instances]
      summary: Report the health of an instance or check
      description: |
        A report that changes only the output is stored and changes no index. A status that is reported for a check lasts until the nodes
        get a different result.

        A report restarts the TTL of a `ttl` check, with the [guarantees of a heartbeat](api-concepts.md#leases-and-heartbeats). If it has
        the same status and output as the check, and no idempotency key, it is not written to the log. Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/HealthReport'}}}
      responses:
        '200':
          description: The instance after the report.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`instance_not_found` or `check_not_found`.'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}/maintenance:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    put:
      operationId: setMaintenance
      tags: [instances]
      summary: Enable or disable maintenance for an instance
      description: |
        An instance in maintenance stays registered, but is excluded from discovery.

        If the instance is deregistered, by a client or after its lease, its maintenance is retained for 24 hours,
        by the clock of the leader. A registration of the same service and ID in this time continues it, and
        `{"enabled": false}` ends it. Retained maintenances are limited to 2 MiB, which is about 10,000 with short reasons. Beyond that,
        the oldest entry of the client with the most entries is dropped. Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/MaintenanceRequest'}}}
      responses:
        '200':
          description: The instance. If the request ended a retained maintenance, all fields except `service` and `id` are empty.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/hosts/{host}/maintenance:
    parameters:
      - name: host
        in: path
        required: true
        description: An IP address or host name as registered by the instances, or the name of a cluster member.
        schema: {type: string}
    put:
      operationId: setHostMaintenance
      tags: [instances]
      summary: Enable or disable maintenance for a host
      description: >-
        Applies to all instances at the address, and to instances that the host registered through the Consul API, including any that
        register later. Maintenance lasts until it is explicitly ended. An instance that is in maintenance individually keeps its own
        setting. The request is idempotent. Permission: `write` on the service `_hosts`.
      parameters:
        - name: drain
          in: query
          description: >-
            When enabling maintenance, wait up to this long for all [acknowledging watches](api-concepts.md#acknowledging) of the host's
            services to confirm it. Must be greater than `0s` and at most `1m`.
          schema: {$ref: '#/components/schemas/Duration'}
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/MaintenanceRequest'}}}
      responses:
        '200':
          description: The change was applied, even if some watches have not confirmed it.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/HostMaintenanceResponse'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}/heartbeat:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    post:
      operationId: heartbeat
      tags: [instances]
      summary: Renew an instance's lease
      description: >-
        A retry is always safe. See [leases and heartbeats](api-concepts.md#leases-and-heartbeats). Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                registration_id: {$ref: '#/components/schemas/RegistrationID'}
      responses:
        '204':
          description: The lease was renewed, or the instance has no lease.
          headers: *headers
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/heartbeats:
    post:
      operationId: heartbeats
      tags: [instances]
      summary: Renew leases in bulk and report calls
      description: >-
        [Call reports](api-concepts.md#reporting-calls) are counted only if the request succeeds. If no response arrives, retry only the
        heartbeats, because the calls could be counted twice. A request without `instances` does not require a leader. Permission: `write`
        on the service of each instance.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/HeartbeatRequest'}}}
      responses:
        '200':
          description: Register the instances in `missing` and `mismatched` again.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/HeartbeatResponse'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/batch:
    post:
      operationId: batch
      tags: [instances]
      summary: Apply a batch of operations atomically
      description: 'Permission: each operation requires the same permission as its own route.'
      parameters:
        - $ref: '#/components/parameters/reregister'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/BatchRequest'}}}
      responses:
        '200':
          description: All operations were applied at one index.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/BatchResponse'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`instance_not_found` or `check_not_found`.'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/maintenance:
    get:
      operationId: listMaintenance
      tags: [discovery]
      summary: List instances in maintenance
      description: >-
        Returns the list shown by `muster maintenance`, including deregistered instances whose maintenance is retained. Only services that
        the caller may read are included. Permission: any token.
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The instances, ordered by service and ID.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/MaintenanceList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/prometheus/targets:
    get:
      operationId: listPrometheusTargets
      tags: [discovery]
      summary: List instances as Prometheus targets
      description: >-
        For `http_sd_configs`. The default of `status` is `any`. Shows the services that the caller may read. Permission: any token.
      parameters:
        - name: service
          in: query
          description: Return only these services. Requires `read` on each.
          schema: {type: array, items: {$ref: '#/components/schemas/Name'}}
        - $ref: '#/components/parameters/status'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: A group for each instance that has a port.
          headers: *readHeaders
          content:
            application/json:
              schema:
                type: array
                items:
                  type: object
                  required: [targets, labels]
                  properties:
                    targets: {type: array, items: {type: string, examples: ['10.0.0.7:8080']}}
                    labels:
                      type: object
                      additionalProperties: {type: string}
                      description: >-
                        Label names begin with `__meta_muster_`: `service`, `id`, `address`, `port`, `zone`, `tags` (as `,a,b,`),
                        `metadata_KEY`, and `health` (`healthy`, `unhealthy`, `unknown` or `maintenance`). In a key, any character other
                        than a letter or digit is replaced with `_`.
        default: {$ref: '#/components/responses/Problem'}

  /v1/watch:
    get:
      operationId: watch
      tags: [watches]
      summary: Watch services
      description: |
        A stream without a time limit: first the current state, then the changes. Set either `service` or `all`. The default of `status` is
        `any`. See [the protocol](api-concepts.md#watches).

        The `Accept` header chooses one of the two formats; the default is server-sent events, and other types are `invalid_request`.
        Generated clients often wait for the end of a body, so read this one as a stream. Permission: `read` on each named service.
      parameters:
        - name: service
          in: query
          description: The services to watch. They need not exist yet.
          schema: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Name'}}
        - {name: all, in: query, description: 'Watch all services that the caller may read, including new ones.', schema: {type: boolean}}
        - $ref: '#/components/parameters/status'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - name: index
          in: query
          description: Resume after the event with this ID. Also send the `cluster` that the ID came from.
          schema: {$ref: '#/components/schemas/Index'}
        - name: new_service
          in: query
          description: >-
            Additional services to watch. Each begins with a snapshot, even when the watch is resumed. They count toward the limit for
            `service`, and are numbered after its values in the `position` of an error.
          schema: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Name'}}
        - name: checksum
          in: query
          description: >-
            End the first set of events with a bookmark that carries a [checksum](api-concepts.md#watches). The checksum covers all
            instances of the named services, regardless of any filters. Cannot be combined with `all`.
          schema: {type: boolean}
        - name: Last-Event-ID
          in: header
          description: Like `index`, but takes precedence over it. Browsers send this header when they reconnect.
          schema: {$ref: '#/components/schemas/Index'}
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/cluster'
        - name: ack
          in: query
          description: >-
            The client will [acknowledge](api-concepts.md#acknowledging) events. The value names the client in the result of a drain. It
            need not be unique, and must not begin with `node:`. In a secure cluster, `ack` with `all=true` needs `read` on `*`; without a
            token, `ack` is ignored, and there is no `hello`.
          schema: {type: string, maxLength: 128}
        - name: caller
          in: query
          description: The name of the application in the list of watchers.
          schema: {$ref: '#/components/schemas/Name'}
        - {name: transitions, in: query, description: Also send events of type `transitions`., schema: {type: boolean}}
      responses:
        '200':
          description: The event stream. If an error occurs after the stream has started, it ends without a problem document.
          headers: *readHeaders
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/WatchEvent', description: Each line is one event.}
            text/event-stream:
              schema:
                type: string
                description: Server-sent events. Their fields `event`, `id` and `data` are those of `WatchEvent`.
        default: {$ref: '#/components/responses/Problem'}

  /v1/watch/{id}:
    parameters:
      - $ref: '#/components/parameters/watch'
    delete:
      operationId: endWatch
      tags: [watches]
      summary: Close an acknowledging watch
      description: >-
        Indicates that the client no longer uses the watch's data, so drains do not wait for it. Permission: a token with the same name as
        the one that opened the watch.
      responses:
        '204':
          description: Drains no longer wait for the watch.
          headers: *headers
        '404': {$ref: '#/components/responses/Problem', description: '`watch_not_found`: the ID is wrong.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/watch/{id}/ack:
    parameters:
      - $ref: '#/components/parameters/watch'
    post:
      operationId: acknowledge
      tags: [watches]
      summary: Acknowledge events
      description: >-
        Fails with `timeout` if the node serving the watch does not respond. Permission: a token with the same name as the one that opened
        the watch.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/AckRequest'}}}
      responses:
        '204':
          description: The acknowledgement is recorded.
          headers: *headers
        '404': {$ref: '#/components/responses/Problem', description: '`watch_not_found`: the watch has ended, or the ID is wrong.'}
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the watch has not received this index.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/transitions:
    get:
      operationId: listTransitions
      tags: [activity]
      summary: List history records
      description: >-
        Returns the [history](history.md) of the services that the caller may read, including instances and services that no longer exist.
        With `index`, the request waits for a later matching transition. `--public` does not grant access to transitions. Permission: any
        token; `metrics` adds the records of the cluster.
      parameters:
        - {name: service, in: query, description: Return only this service. Requires `read` on it., schema: {$ref: '#/components/schemas/Name'}}
        - {name: id, in: query, description: Only instances with this ID., schema: {$ref: '#/components/schemas/Name'}}
        - $ref: '#/components/parameters/since'
        - $ref: '#/components/parameters/until'
        - {name: limit, in: query, description: The maximum number of transitions., schema: {type: integer, minimum: 1, default: 1000}}
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The transitions, newest first.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/TransitionList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/history:
    get:
      operationId: listHistoryEvents
      tags: [activity]
      summary: List incidents, crashes, rollouts and other events
      description: >-
        Returns the [history](history.md) of the services that the caller may read, summarized as in `muster why` and the dashboard. Every
        incident that overlaps the period is included. `--public` does not grant access to events. Permission: any token; `metrics` adds the
        events of the cluster.
      parameters:
        - {name: service, in: query, description: Return only this service. Requires `read` on it., schema: {$ref: '#/components/schemas/Name'}}
        - {name: id, in: query, description: Only instances with this ID., schema: {$ref: '#/components/schemas/Name'}}
        - $ref: '#/components/parameters/since'
        - $ref: '#/components/parameters/until'
        - name: after
          in: query
          description: Use only the transitions after this index. With the `index` of the previous response, a client follows the history without gaps or duplicates.
          schema: {type: integer, minimum: 0}
        - name: limit
          in: query
          description: >-
            The maximum number of events. With `since`, the limit applies to each kind separately, so that routine changes cannot crowd out
            incidents.
          schema: {type: integer, minimum: 1, default: 100}
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The events, newest first.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/HistoryEventList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/watchers:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: listWatchers
      tags: [activity]
      summary: Count the open watches of a service
      description: 'The service need not exist. A watch with `all=true` counts only if it acknowledges. Permission: `read` on the service.'
      responses:
        '200':
          description: The watches on all nodes, by name and node.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/WatcherList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/conditions:
    get:
      operationId: listConditions
      tags: [activity]
      summary: Tell whether services are working
      description: >-
        Returns the condition of each service that the token may read, which the CLI, the metrics and the dashboard display. The list
        includes services that are down and have no instance. It depends on call reports and on the time, so there is no long poll.
        Permission: any token.
      parameters:
        - name: service
          in: query
          description: Return only this service. The list is empty if the service has no condition. Requires `read` on it.
          schema: {$ref: '#/components/schemas/Name'}
        - name: brief
          in: query
          description: Omit `receivers`, and the working services that have none of the other optional fields.
          schema: {type: boolean, default: false}
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The conditions, ordered by service.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/ConditionList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/calls:
    get:
      operationId: listCalls
      tags: [activity]
      summary: List calls between services
      description: >-
        Aggregates the call reports within a window. A pair of services is included if the caller may read both, and a service's totals are
        included if the caller may read that service. Permission: any token.
      parameters:
        - name: window
          in: query
          description: How far back the metrics reach. The default and maximum is `5m`.
          schema: {$ref: '#/components/schemas/Duration'}
        - name: service
          in: query
          description: Return only calls from and to this service. Requires `read` on it.
          schema: {$ref: '#/components/schemas/Name'}
      responses:
        '200':
          description: The calls, ordered by `from` and `to`.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/CallList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/calls/series:
    get:
      operationId: getCallSeries
      tags: [activity]
      summary: Get call metrics as time series
      description: |
        Calls count only if the token may also read the name in their `from`.

        - A point appears when the callers have had time to report it: 6 s after its end if they report every 5 s, and 61 s after it if they
          report once a minute. Sums of a minute take up to 50 s longer. A late report can still raise a point.
        - A node that knows more than about 1,200 callers of these services is among the `missing_nodes`.
        - A node handles one such request at a time, because one can take up to 30 MB for each node that has reports.

        Permission: `read` on each service.
      parameters:
        - name: service
          in: query
          required: true
          description: The services that were called.
          schema: {type: array, minItems: 1, maxItems: 30, items: {$ref: '#/components/schemas/Name'}}
      responses:
        '200':
          description: The calls in the last five minutes.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/CallSeries'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/policies:
    get:
      operationId: listPolicies
      tags: [policies]
      summary: List policies
      description: 'Lists the policies of the services that the caller may read, including services with no instances. Permission: any token.'
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The policies, ordered by service.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/policies/{service}:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: getPolicy
      tags: [policies]
      summary: Get the policy of a service
      description: 'Permission: `read` on the service.'
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The policy.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`policy_not_found`.'}
        default: {$ref: '#/components/responses/Problem'}
    put:
      operationId: setPolicy
      tags: [policies]
      summary: Set the policy of a service
      description: >-
        Creates or replaces the whole [policy](policy.md). The service need not exist. Sending the same document again changes nothing, not
        even `modify_index`. Permission: `write` on the service, and `operator` if `access` differs from the current rules.
      parameters:
        - &policyDrain
          name: drain
          in: query
          description: >-
            Wait up to this time until all [acknowledging watches](api-concepts.md#acknowledging) of the service have confirmed the change.
            More than `0s`, and at most `1m`.
          schema: {$ref: '#/components/schemas/Duration'}
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
      responses:
        '200':
          description: The policy is stored, even if some watches have not confirmed it.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyResponse'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: >-
            `conflict`: the service would have both a split and automatic rollouts, or the split would leave every
            running version at 0.
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}
    delete:
      operationId: deletePolicy
      tags: [policies]
      summary: Delete the policy of a service
      description: >-
        Permission: `write` on the service. Access rules are kept if they are enforced or if the caller is not an operator. Automatic
        rollouts stay enabled and keep their verdicts.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The policy is deleted, even if some watches have not confirmed it.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/DeregisterResponse'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`policy_not_found`.'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: getRollout
      tags: [policies]
      summary: Get the rollout status of a version
      description: >-
        The policy field `auto_rollout` enables [rollouts](rollouts.md), and the first healthy instance of a new version
        starts one. Permission: `read` on the service, by a token or a certificate.
      parameters:
        - name: version
          in: query
          description: The `metadata.version`. The default is the version whose rollout started last.
          schema: {type: string}
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The rollout.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/Rollout'}}}
        '404': &noRollout
          $ref: '#/components/responses/Problem'
          description: >-
            `policy_not_found`: automatic rollouts are disabled. `rollout_not_found`: the version is new, and has no
            healthy instance.
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}/abort:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: abortRollout
      tags: [policies]
      summary: Abort a rollout and reject the version
      description: >-
        Rejects the canary or an accepted version, which then receives traffic only if no other version is healthy. Has no effect if the
        version is already rejected. Permission: `write` on the service.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/RolloutRequest'}}}
      responses:
        '200':
          description: The version is rejected.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RolloutResponse'}}}
        '404': *noRollout
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: no other accepted version is healthy.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}/promote:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: promoteRollout
      tags: [policies]
      summary: Promote a version
      description: >-
        Accepts the canary or a rejected version immediately. Has no effect if the version is already accepted. Permission: `write` on the
        service.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/RolloutRequest'}}}
      responses:
        '200':
          description: The version is accepted.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RolloutResponse'}}}
        '404': *noRollout
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}/retry:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: retryRollout
      tags: [policies]
      summary: Retry the rollout of a rejected version
      description: >-
        Clears the rejection of a version, so that a new rollout starts as soon as the version has a healthy instance. Has no effect on the
        current canary. Permission: `write` on the service.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/RolloutRequest'}}}
      responses:
        '200':
          description: The version is now the canary, or is treated as new again.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RolloutResponse'}}}
        '404': *noRollout
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the version is accepted.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster:
    get:
      operationId: getCluster
      tags: [cluster]
      summary: Get the cluster status
      description: >-
        Returns all members as seen by this node, which queries each for its status and waits up to half a second. Does not require a
        leader. Permission: any token.
      parameters:
        - name: addresses
          in: query
          description: >-
            Respond with `ClusterAddresses` without contacting other nodes. Use this for periodic node discovery, as the SDK does.
          schema: {type: boolean}
      responses:
        '200':
          description: The cluster, or only its addresses.
          headers: *headers
          content:
            application/json:
              schema:
                anyOf:
                  - $ref: '#/components/schemas/Cluster'
                  - $ref: '#/components/schemas/ClusterAddresses'
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: initCluster
      tags: [cluster]
      summary: Bootstrap a new cluster
      description: >-
        Forms a cluster from the nodes that are waiting to bootstrap and have discovered each other, regardless of how many voters they
        expect. Send the request to any of them. Permission: `operator`.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/InitClusterRequest'}}}
      responses:
        '201':
          description: The new cluster.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/InitClusterResponse'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: '`conflict`: the node is a member of a cluster, or one of the nodes has seen another cluster.'
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/self:
    get:
      operationId: getSelf
      tags: [cluster]
      summary: Get a node's own view of its status
      description: 'Available regardless of the node''s state. Permission: any token.'
      parameters:
        - $ref: '#/components/parameters/node'
      responses:
        '200':
          description: The node.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Self'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/self/diagnosis:
    get:
      operationId: diagnose
      tags: [cluster]
      summary: Run disk and connectivity diagnostics on a node
      description: >-
        Used by [`muster doctor`](../guides/monitoring.md#checking-a-cluster). Takes up to 3 s and does not require a leader. Permission:
        `operator`.
      parameters:
        - $ref: '#/components/parameters/node'
      responses:
        '200':
          description: The results.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Diagnosis'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/events:
    get:
      operationId: listClusterEvents
      tags: [cluster]
      summary: List cluster events
      description: >-
        Events come from the memory of the longest-running reachable node, and go back to when it started. The last 500 events are kept.
        Does not require a leader. Permission: `metrics`.
      parameters:
        - $ref: '#/components/parameters/since'
        - $ref: '#/components/parameters/until'
        - {name: limit, in: query, description: 'The maximum number of events, starting with the newest.', schema: {type: integer, minimum: 1}}
      responses:
        '200':
          description: The events, newest first.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/ClusterEventList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/leadership:
    post:
      operationId: transferLeadership
      tags: [cluster]
      summary: Transfer leadership
      description: 'Writes that arrive during the transfer wait for it to finish. Permission: `operator`.'
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/TransferRequest'}}}
      responses:
        '200':
          description: Leadership was transferred.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/TransferResponse'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the node cannot become the leader, or several nodes share the name.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/nodes/{id}:
    parameters:
      - {name: id, in: path, required: true, description: The name or the Raft ID of the node., schema: {type: string}}
    delete:
      operationId: removeNode
      tags: [cluster]
      summary: Remove a node permanently
      description: 'Permission: `operator`.'
      parameters:
        - name: force
          in: query
          description: Remove the node even if fewer than a majority of the remaining voters respond. The last voter is never removed.
          schema: {type: boolean}
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The removed node.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RemoveNodeResponse'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        '409':
          $ref: '#/components/responses/Problem'
          description: >-
            `conflict`: the cluster would lose quorum or its last voter, or several nodes share the name. In the last case, the detail lists
            their Raft IDs.
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/snapshot:
    get:
      operationId: saveSnapshot
      tags: [cluster]
      summary: Save a snapshot
      description: >-
        Unlike other reads, this one is linearizable by default. With `stale` or `max_stale`, the node sends its local state and does not
        require a leader. Permission: `backup`.
      parameters:
        - name: stale
          in: query
          description: >-
            Accept state of any age. `?stale` requires no value. This also works on a node that has not caught up since it started, unless
            the node has no instances (`not_ready`).
          schema: {type: boolean}
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The snapshot.
          headers: *readHeaders
          content: {application/octet-stream: {schema: {$ref: '#/components/schemas/SnapshotFile'}}}
        default: {$ref: '#/components/responses/Problem'}
    put:
      operationId: restoreSnapshot
      tags: [cluster]
      summary: Restore a snapshot
      description: >-
        Replaces the instances of the whole cluster, at one index, with a snapshot of this or another cluster. Instances with a live lease
        stay as they are. By default, the cluster keeps its tokens. An incomplete or corrupted snapshot is refused and changes nothing.
        Permission: `operator`.
      parameters:
        - name: tokens
          in: query
          description: Keep the tokens of the cluster, or restore those of the snapshot. Required if only the snapshot has tokens.
          schema: {type: string, enum: [keep, restore]}
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/octet-stream: {schema: {$ref: '#/components/schemas/SnapshotFile'}}}
      responses:
        '200':
          description: The snapshot is restored.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RestoreResponse'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: '`conflict`: another restore is running, `tokens` is required, or it would replace tokens of the cluster.'
        default: {$ref: '#/components/responses/Problem'}

  /v1/certificates:
    post:
      operationId: issueCertificate
      tags: [identity]
      summary: Issue a certificate for a service
      description: >-
        Any node can sign the certificate, even without a leader, and nothing is stored. The certificate contains the URI
        `spiffe://CLUSTER/service/NAME`. If the name is a valid DNS label, the certificate also contains the DNS names `NAME` and
        `NAME.service.muster`. Permission: `identity` on the service.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/CertificateRequest'}}}
      responses:
        '200':
          description: The certificate.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/IssuedCertificate'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: '`conflict`: the cluster is insecure, or this node has no valid CA for services.'
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/access:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: getAccess
      tags: [identity]
      summary: List callers that have connected to a service
      description: >-
        Returns the callers that the service's instances have reported to any node, and how the access rules apply to each. Permission:
        `write` on the service.
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The rules and the callers.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/ServiceAccess'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`service_not_found`: the service has neither instances nor access rules.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/me:
    get:
      operationId: getMe
      tags: [tokens]
      summary: Get the caller's name and permissions
      description: 'In an insecure cluster, every caller is `anonymous` and has all permissions. Permission: any token.'
      responses:
        '200':
          description: The caller.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Me'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/tokens:
    get:
      operationId: listTokens
      tags: [tokens]
      summary: List tokens
      description: 'Includes expired tokens. Permission: `operator`.'
      responses:
        '200':
          description: The tokens, ordered by name.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/TokenList'}}}
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: createToken
      tags: [tokens]
      summary: Create a token
      description: >-
        Does not accept an idempotency key, because the secret is returned only once. After an unknown outcome, look for the
        [token](../guides/security.md#tokens) in the list and revoke it. Permission: `operator`.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/CreateTokenRequest'}}}
      responses:
        '201':
          description: The token with its secret.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/CreatedToken'}}}
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the cluster is insecure, or it has 10,000 tokens.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/tokens/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {$ref: '#/components/schemas/TokenID'}}
    delete:
      operationId: revokeToken
      tags: [tokens]
      summary: Revoke a token
      description: 'Also closes the token''s watches and long polls. Permission: `operator`.'
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The revoked token.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Token'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`token_not_found`: there is no token with this ID.'}
        default: {$ref: '#/components/responses/Problem'}

  /healthz:
    get:
      operationId: getHealthz
      tags: [node]
      summary: Check liveness
      description: Does not depend on a leader, which makes it suitable as a liveness probe.
      security: []
      responses:
        '200':
          description: The process is alive.
          headers: *headers
          content: {application/json: {schema: {type: object, required: [status], properties: {status: {type: string, const: ok}}}}}
        default: {$ref: '#/components/responses/Problem'}

  /readyz:
    get:
      operationId: getReadyz
      tags: [node]
      summary: Check readiness
      description: >-
        A node is ready if it knows the leader, has caught up, and is a voter or a read replica. See
        [Health](../guides/run-a-cluster.md#health).
      security: []
      parameters:
        - name: without_leader
          in: query
          description: Keep reporting a previously ready node as ready while it has no leader, because it still serves reads.
          schema: {type: boolean}
      responses:
        '200':
          description: The node is ready.
          headers: *headers
          content: {application/json: {schema: {type: object, required: [status], properties: {status: {type: string, const: ready}}}}}
        '503': {$ref: '#/components/responses/Problem', description: The node is not ready. The detail gives the reason.}
        default: {$ref: '#/components/responses/Problem'}

  /metrics:
    get:
      operationId: getMetrics
      tags: [node]
      summary: Get node metrics
      description: 'Permission: `metrics`.'
      responses:
        '200':
          description: The metrics in Prometheus format.
          headers: *headers
          content: {text/plain: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Problem'}

  /metrics/services:
    get:
      operationId: getServiceMetrics
      tags: [discovery]
      summary: Get service metrics
      description: >-
        Reports the instances and recent calls of each service across the whole cluster. Fails with `too_stale` if the node's state may be
        more than 5 s old. Only services that the caller may read are included. Permission: any token.
      responses:
        '200':
          description: The metrics in Prometheus format.
          headers: *readHeaders
          content: {text/plain: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/openapi.yaml:
    get:
      operationId: getOpenAPI
      tags: [node]
      summary: Get the OpenAPI document
      security: []
      responses:
        '200':
          description: The API description for the version that the node is running.
          headers: *headers
          content: {application/yaml: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Problem'}

components:
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: 'The secret of a token from `muster token create`, sent as `Authorization: Bearer SECRET`.'
    operatorCertificate:
      type: mutualTLS
      description: >-
        The certificate of an operator, from `muster tls init`. It has all permissions. If a request also has a token,
        the token takes precedence.

  parameters:
    service:
      name: service
      in: path
      required: true
      description: The name of the service. Write a slash as `%2F`.
      schema: {$ref: '#/components/schemas/Name'}
    id:
      name: id
      in: path
      required: true
      description: The ID of the instance. Write a slash as `%2F`.
      schema: {$ref: '#/components/schemas/Name'}
    watch: {name: id, in: path, required: true, description: The ID from the `hello` event., schema: {type: string}}
    node:
      name: node
      in: query
      description: >-
        The name or the Raft ID of the node to which the call is relayed. If it does not respond, the error is `timeout`. The default is the
        node that receives the request.
      schema: {type: string}

    status:
      name: status
      in: query
      description: Only instances with this status that are not in maintenance, or `any` for all instances.
      schema: {type: string, enum: [healthy, unhealthy, unknown, any]}
    tag: {name: tag, in: query, description: Only instances that have all of these tags., schema: {type: array, items: {type: string}}}
    zone: {name: zone, in: query, description: Only instances in this zone., schema: {type: string}}
    meta:
      name: meta
      in: query
      description: Only instances with this metadata. Each pair is a parameter of its own, such as `meta.version=2.3.1`. Give each key once.
      style: form
      explode: true
      schema: {type: object, propertyNames: {pattern: '^meta\..'}, additionalProperties: {type: string}}
      example: {meta.version: 2.3.1}
    filter:
      name: filter
      in: query
      description: Only instances that match this [go-bexpr expression](api-concepts.md#filters).
      schema: {type: string, maxLength: 4096}
      example: '"v2" in tags and port == 8080'
    since:
      name: since
      in: query
      description: The start of the period, as an RFC 3339 timestamp or as a duration before now, such as `2h`.
      schema: {type: string}
    until: {name: until, in: query, description: 'The end of the period, in the same formats as `since`.', schema: {type: string}}

    index:
      name: index
      in: query
      description: >-
        Makes the call a [long poll](api-concepts.md#long-polls). Pass the `index` of an earlier body. The node responds after a later
        change, or after `wait` with the current state.
      schema: {$ref: '#/components/schemas/Index'}
    wait:
      name: wait
      in: query
      description: >-
        How long to wait for `min_index` (5s by default) or in a long poll (30s by default). Requires `min_index` or `index`. At most 10m. A
        long poll adds up to 1/16 of this time as jitter.
      schema: {$ref: '#/components/schemas/Duration'}
    min_index:
      name: min_index
      in: query
      description: Wait until the node has applied this index, or fail with `index_not_reached` after `wait`.
      schema: {$ref: '#/components/schemas/Index'}
    max_stale:
      name: max_stale
      in: query
      description: Fail with `too_stale` if the state of the node may be older than this.
      schema: {$ref: '#/components/schemas/Duration'}
    consistency:
      name: consistency
      in: query
      description: Show every write that was acknowledged before the read began. See [consistency](api-concepts.md#consistency).
      schema: {type: string, enum: [linearizable]}
    cluster:
      name: cluster
      in: query
      description: >-
        The ID of the cluster that the index came from. A node in a different cluster responds with `conflict`, because indexes from
        different clusters cannot be compared.
      schema: {type: string}

    reregister:
      name: reregister
      in: query
      description: >-
        Indicates that this process has registered before. The request fails with `superseded` instead of taking over another process's
        instance, even if the registry no longer knows the registration ID.
      schema: {type: boolean}
    with_report:
      name: with_report
      in: query
      description: >-
        Applies the field `reported` of the body as a health report in the same write, so that an instance can start unhealthy. It is
        refused until all nodes are newer than 0.1.
      schema: {type: boolean}
    If-Match:
      name: If-Match
      in: header
      description: Write only if the instance or policy has this `modify_index`, in quotes. Other forms are refused.
      schema: {type: string, pattern: '^"[0-9]+"$'}
      example: '"40"'
    If-None-Match:
      name: If-None-Match
      in: header
      description: Write only if the instance or policy does not exist.
      schema: {type: string, enum: ['*']}
    Idempotency-Key:
      name: Idempotency-Key
      in: header
      description: >-
        Makes a retry safe; see [idempotency keys](api-concepts.md#idempotency-keys). Use a new key for each write, of 1 to 64 visible ASCII
        characters.
      schema: {type: string, pattern: '^[!-~]{1,64}$'}
    Muster-Cluster:
      name: Muster-Cluster
      in: header
      description: >-
        The ID of the cluster that the request is intended for. A node in a different cluster responds with `conflict` and does nothing.
        Send this header if your address list might contain nodes from several clusters.
      schema: {type: string}

  headers:
    Muster-Node: {required: true, description: The name of the responding node., schema: {type: string}}
    Muster-Cluster: {description: The cluster ID. Absent until the node has joined a cluster., schema: {type: string}}
    Muster-Leader: {description: The base URL of the leader. Absent if no leader is known., schema: {type: string}}
    Muster-Index:
      required: true
      description: The index of the state that a read shows, or at which a write was decided. Otherwise the applied index of the node.
      schema: {$ref: '#/components/schemas/Index'}
    Muster-Age: {description: 'An upper bound on the staleness of a read, in milliseconds.', schema: {type: integer, format: int64, minimum: 0}}
    Muster-Digest:
      required: true
      description: Only for a registration. A hash of the stored document, for heartbeats.
      schema: {type: string}

  responses:
    Replaced:
      description: The instance existed. The body is the instance as it is stored now.
      headers:
        Muster-Node: {$ref: '#/components/headers/Muster-Node'}
        Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
        Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
        Muster-Index: {$ref: '#/components/headers/Muster-Index'}
        Muster-Digest: {$ref: '#/components/headers/Muster-Digest'}
      content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
    Created:
      description: The instance is new. The body is the instance as it is stored.
      headers:
        Muster-Node: {$ref: '#/components/headers/Muster-Node'}
        Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
        Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
        Muster-Index: {$ref: '#/components/headers/Muster-Index'}
        Muster-Digest: {$ref: '#/components/headers/Muster-Digest'}
        Location: {required: true, description: 'The URL of the instance, relative to that of the request.', schema: {type: string}}
      content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
    Problem:
      description: The request failed. `code` gives the reason.
      headers:
        Muster-Node: {$ref: '#/components/headers/Muster-Node'}
        Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
        Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
        Muster-Index: {$ref: '#/components/headers/Muster-Index'}
        Muster-Age: {$ref: '#/components/headers/Muster-Age'}
        Retry-After: {description: The failure is temporary. Try again after this many seconds., schema: {type: integer}}
        WWW-Authenticate: {description: Sent with status 401., schema: {type: string}}
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    InstanceNotFound:
      $ref: '#/components/responses/Problem'
      description: '`instance_not_found`: the service has no such instance.'
    NodeNotFound:
      $ref: '#/components/responses/Problem'
      description: '`node_not_found`: the cluster has no such node.'
    PreconditionFailed:
      $ref: '#/components/responses/Problem'
      description: '`precondition_failed`: `If-Match` or `If-None-Match` does not hold.'
    WriteConflict:
      $ref: '#/components/responses/Problem'
      description: >-
        `superseded`: a newer process has registered the instance. `conflict`: the idempotency key was used for another request, or
        the node belongs to another cluster.

  schemas:
    Name:
      type: string
      description: >-
        The name of a service or the ID of an instance: 1 to 128 of `A-Z a-z 0-9 . _ : - /`. It does not begin with a dot, and no part
        between slashes may be `.` or `..`. The name of a service [matches in any case](api-concepts.md#names), and an ID does not.
      pattern: '^[A-Za-z0-9_:/-][A-Za-z0-9._:/-]{0,127}$'
      examples: [payments]
    Index:
      type: integer
      format: int64
      minimum: 0
      description: A position in the log. Indexes increase monotonically and are consistent across all nodes of a cluster.
    Duration:
      type: string
      description: A duration with units.
      pattern: '^(0|([0-9]*\.?[0-9]+(ns|us|µs|ms|s|m|h))+)$'
      examples: [15s, 1m30s]
    Time: {type: string, format: date-time}
    RegistrationID:
      type: string
      maxLength: 64
      description: >-
        A random string that a process chooses at startup, using the same characters as a `Name`. See [registration
        IDs](api-concepts.md#registration-ids).
    SnapshotFile: {type: string, format: binary, description: 'A snapshot, within the [limits for size and time](api-concepts.md#limits).'}

    Problem:
      type: object
      description: An RFC 9457 problem document. Applications should rely on `code`, because `title` and `detail` may change.
      required: [type, title, status, code]
      properties:
        type: {type: string, const: 'about:blank'}
        title: {type: string}
        status: {type: integer, description: The status of the response.}
        code: {$ref: '#/components/schemas/ErrorCode'}
        detail: {type: string, description: 'What is wrong, and what to do.'}
        outcome:
          type: string
          enum: [not_applied, unknown]
          description: Set only for writes. Indicates [whether a retry is safe](api-concepts.md#errors).
        position: {type: integer, description: 'The position of the failed operation, heartbeat or watched service, from 0.'}
        missing_permission: {$ref: '#/components/schemas/MissingPermission', description: Set if the caller lacks a permission.}
    MissingPermission:
      type: object
      required: [permission]
      properties:
        permission: {type: string, enum: [read, write, identity, checks, metrics, backup, operator]}
        service:
          type: string
          description: A name, a pattern, or `*` for all services. Absent if the permission does not apply to a service.
    ErrorCode:
      type: string
      description: See [Errors](api-concepts.md#errors) for the status and meaning of each code.
      enum: [invalid_request, unauthorized, forbidden, not_found, service_not_found, instance_not_found, check_not_found, node_not_found,
        policy_not_found, rollout_not_found,
        watch_not_found, token_not_found, method_not_allowed, conflict, superseded, precondition_failed, too_large, unsupported_media_type,
        rate_limited, internal, not_ready, no_leader, too_stale, overloaded, node_too_old, index_not_reached, timeout, disk_full]

    Registration:
      type: object
      description: >-
        The registration document of an instance. The other fields of `Instance` and `Check` are ignored, so a client can send back what it
        read. Strings must be printable: control characters and bidirectional formatting characters are rejected. An explicit zero or empty
        string is also rejected where it would silently be replaced by the default.
      required: [address, port]
      properties:
        service:
          $ref: '#/components/schemas/Name'
          description: Required in a batch. Otherwise it must match the path or be omitted. `_hosts` is reserved for the Consul API.
        display_name: {type: string, description: An alternative capitalization of the service name. Used only if the service is given in lower case.}
        id:
          $ref: '#/components/schemas/Name'
          description: If the path contains an ID, this field must match it or be omitted. Otherwise the default is `address:port`.
        address:
          type: string
          description: >-
            An IP address or host name. Unspecified and multicast addresses and IPv6 zones are not allowed. Stored in canonical form:
            `2001:db8::7` for `2001:DB8:0::7`, and host names in lower case.
          examples: [10.0.0.7]
        port: {type: integer, minimum: 1, maximum: 65535}
        zone: {type: string, maxLength: 128}
        weight:
          type: integer
          minimum: 1
          maximum: 65535
          description: The instance's relative share of traffic. The default is 100. To stop traffic entirely, enable maintenance.
        tags:
          type: array
          maxItems: 512
          items: {type: string, minLength: 1, maxLength: 4096}
          description: At most 64 KiB in total. Reordering or duplicating tags does not count as a change.
        metadata:
          type: object
          maxProperties: 64
          propertyNames: {minLength: 1, maxLength: 128}
          additionalProperties: {type: string, maxLength: 1024}
        lease: {$ref: '#/components/schemas/Lease', description: No lease by default.}
        checks: {type: array, maxItems: 16, items: {$ref: '#/components/schemas/CheckDefinition'}}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
        identity: {type: boolean, description: 'The instance accepts [mutual TLS](../guides/mutual-tls.md) at its port.'}
        reported: {$ref: '#/components/schemas/Report', description: Ignored without the parameter `with_report`.}
    Instance:
      type: object
      description: >-
        One running copy of a service. Instances from [Consul's API](consul.md#both-apis) may exceed the limits of `Registration`,
        and may have the port 0. All times are by the clock of the leader, exact to a millisecond, and equal on all nodes. A restore keeps
        them.
      required: [service, id, address, port, status, maintenance, create_index, modify_index, incarnation]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        address: {type: string}
        port: {type: integer}
        zone: {type: string}
        weight: {type: integer}
        tags: {type: array, items: {type: string}}
        metadata: {type: object, additionalProperties: {type: string}}
        lease: {$ref: '#/components/schemas/Lease'}
        checks: {type: array, items: {$ref: '#/components/schemas/Check'}}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
        identity: {type: boolean, description: 'The instance accepts [mutual TLS](../guides/mutual-tls.md) at its port.'}
        status:
          type: string
          enum: [healthy, unhealthy, unknown, '']
          description: >-
            The worst of the report, the lease, the checks and the host: `unhealthy`, then `unknown`, then `healthy`. Without any of them it
            is `healthy`. Empty only in a response about a deregistered instance.
        status_since:
          $ref: '#/components/schemas/Time'
          description: When the status last changed, a maintenance began or ended, or the instance was created.
        expired: {type: boolean, description: The lease has expired.}
        reported: {$ref: '#/components/schemas/Report'}
        maintenance: {$ref: '#/components/schemas/Maintenance'}
        display_name: {type: string, description: 'The service name as it was registered, if it contained capital letters.'}
        failing_host_check: {type: string, description: 'The name of the failing host check, for an instance registered through the Consul API.'}
        consul_api: {type: boolean, description: 'The instance was registered through the Consul API, which affects [how its weight counts](balancing.md#weights).'}
        create_index: {$ref: '#/components/schemas/Index', description: The index of the first registration.}
        modify_index: {$ref: '#/components/schemas/Index', description: The index of the last change visible to watches.}
        incarnation: {$ref: '#/components/schemas/Index', description: The index of the last registration that changed the instance.}
    Lease:
      type: object
      description: The instance becomes unhealthy if no heartbeat arrives within the TTL.
      required: [ttl]
      properties:
        ttl: {$ref: '#/components/schemas/Duration', description: 1s to 24h.}
        deregister_after:
          $ref: '#/components/schemas/Duration'
          description: Deregister the instance this long after the expiry. 1s to 8760h. Never by default.
        expired_at:
          $ref: '#/components/schemas/Time'
          readOnly: true
          description: When the leader recorded the expiry. Present while the instance is `expired`.
    CheckDefinition:
      type: object
      description: A [health check](health-checks.md). Fields that do not apply to the check's type are rejected.
      required: [type]
      properties:
        name: {type: string, description: Unique within the instance. The default is the type.}
        type:
          type: string
          enum: [http, tcp, grpc, ttl]
          description: >-
            The nodes run the check against the instance's address. The exception is a `ttl` check, whose status is reported by the
            application.
        deregister_after:
          $ref: '#/components/schemas/Duration'
          description: Deregister the instance after the check has been `unhealthy` this long. 1s to 8760h.
        ttl:
          $ref: '#/components/schemas/Duration'
          description: Required for `ttl`. The check is `unhealthy` after this time without a report or a registration. 1s to 24h.
        port: {type: integer, minimum: 1, maximum: 65535, description: Not for `ttl`. The default is the port of the instance.}
        interval: {$ref: '#/components/schemas/Duration', description: 'Not for `ttl`. 1s to 24h, and 10s by default.'}
        timeout: {$ref: '#/components/schemas/Duration', description: 'Not for `ttl`. At most the interval and 30s, and 2s by default. A check from the Consul API may exceed its interval.'}
        rise: {type: integer, minimum: 1, maximum: 1000, description: Not for `ttl`. Consecutive successes required to become healthy. 1 by default.}
        fall:
          type: integer
          minimum: 1
          maximum: 1000
          description: Not for `ttl`. Consecutive failures required to become unhealthy. 3 by default.
        path: {type: string, maxLength: 1024, description: For `http`. The default is `/health`.}
        method: {type: string, enum: [GET, HEAD, OPTIONS, POST, PUT], description: For `http`. The default is `GET`.}
        headers:
          type: object
          maxProperties: 32
          additionalProperties: {type: string, maxLength: 1024}
          description: >-
            For `http`. `Authorization`, `Proxy-Authorization`, `Cookie` and headers about the connection, such as `Connection` or
            `Content-Length`, are refused. `Host` is also the name that a certificate must have. It does not change where the check connects.
        expect_status:
          type: integer
          minimum: 100
          maximum: 599
          description: For `http`. The default is 200 to 299. With 300 to 399, the check follows no redirects.
        expect_body:
          type: string
          maxLength: 1024
          description: >-
            For `http`. A substring that the response body must contain. Supported only in [the networks listed in
            `--check-allow`](health-checks.md#checking-the-body); elsewhere the check is refused.
        grpc_service: {type: string, maxLength: 256, description: For `grpc`.}
        tls: {type: boolean, description: For `http` and `grpc`.}
        tls_skip_verify: {type: boolean, description: Requires `tls`.}
    Check:
      description: A health check with its latest result.
      allOf:
        - $ref: '#/components/schemas/CheckDefinition'
        - type: object
          required: [status]
          properties:
            status:
              type: string
              enum: [healthy, warning, unhealthy, unknown]
              description: '`unknown` until the first result. A warning counts as healthy.'
            output: {type: string, description: 'Free text from the probe or the client. Do not parse it; use `reason`.'}
            reason:
              type: string
              enum: [refused, timeout, partly_reachable, ttl_expired, damped]
              description: Why the check is not healthy. It is absent for other failures, such as a wrong response or a report of a client.
            hold_time:
              $ref: '#/components/schemas/Duration'
              description: With the reason `damped`, how long the check must pass before the instance returns.
            preserved:
              type: boolean
              description: The check is timing out but remains a warning, because too many instances of the service are timing out at once.
            changed_at: {$ref: '#/components/schemas/Time', description: 'When `status` or `preserved` last changed, or the check began.'}
    Report:
      type: object
      description: The last report about the instance itself.
      properties:
        status: {type: string, enum: [healthy, unhealthy, unknown]}
        output: {type: string}
    Maintenance:
      type: object
      required: [enabled]
      properties:
        enabled: {type: boolean}
        reason: {type: string, maxLength: 1024}
        host: {type: string, description: The host from which the maintenance is inherited. Absent if it was enabled for the instance itself.}
    MaintenanceRequest:
      type: object
      required: [enabled]
      properties:
        enabled: {type: boolean}
        reason: {type: string, maxLength: 1024}
    HostMaintenanceResponse:
      type: object
      required: [index, host, instances]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        host: {type: string, description: The address or the name in its stored form.}
        instances: {type: integer, description: How many instances are on the host now.}
        unaccepted:
          type: array
          description: >-
            The versions on the host that are out of maintenance, but that their [rollouts](rollouts.md) have not accepted. Both fields are
            empty for services that the client may not read.
          items: {$ref: '#/components/schemas/ServiceVersion'}
        confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
        unconfirmed: {type: array, items: {type: string}, description: 'With `drain`. The watches that have not acknowledged, as for a deregistration.'}
    ServiceVersion:
      type: object
      required: [service, version]
      properties:
        service: {type: string}
        version: {type: string}
    HealthReport:
      type: object
      required: [status]
      properties:
        status: {type: string, enum: [healthy, warning, unhealthy, unknown], description: Only a check can have a warning.}
        output: {type: string, description: 'The node keeps the first 4,096 bytes.'}
        check: {type: string, minLength: 1, description: The name of a check. Omit it to report about the instance itself.}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
    InstanceName:
      type: object
      required: [service, id]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
    DeregisterResponse:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
        unconfirmed:
          type: array
          items: {type: string}
          description: >-
            With `drain`. The names of the watches that have not acknowledged. `node:NAME` stands for a node whose watches are unknown
            because it is unreachable, or was restarted or added less than 30 s ago. A node from which no other node has heard for 55 s
            is not listed. Nodes that share a name are listed by Raft ID.

    FailedStart:
      type: object
      required: [id, address, exit]
      properties:
        id: {$ref: '#/components/schemas/Name', description: The ID that the instance would have had.}
        address: {type: string, description: The address that it would have had.}
        version: {type: string, description: Its `metadata.version`. A long one is shortened.}
        exit: {$ref: '#/components/schemas/Exit'}
    FailedStartResponse:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index', description: The index of the log entry that contains the record.}
    Exit:
      type: object
      description: How a process exited.
      properties:
        status: {type: integer, minimum: 0, maximum: 255, description: 'The exit status, or 0 after a signal. Always present in responses.'}
        signal: {$ref: '#/components/schemas/Signal', description: 'The signal that terminated the process, if any.'}
    Signal:
      type: string
      description: The name of a signal. The numbers differ between operating systems.
      pattern: '^SIG[A-Z0-9]{1,12}$'
      examples: [SIGKILL]
    BatchRequest:
      type: object
      required: [operations]
      properties:
        operations:
          type: array
          minItems: 1
          maxItems: 512
          description: At most one operation for each instance.
          items:
            type: object
            description: Exactly one of the fields.
            minProperties: 1
            maxProperties: 1
            properties:
              register: {$ref: '#/components/schemas/Registration'}
              deregister: {$ref: '#/components/schemas/BatchDeregister'}
              health: {$ref: '#/components/schemas/BatchHealth'}
    BatchDeregister:
      allOf:
        - $ref: '#/components/schemas/InstanceName'
        - type: object
          properties:
            registration_id: {$ref: '#/components/schemas/RegistrationID'}
    BatchHealth:
      allOf:
        - $ref: '#/components/schemas/InstanceName'
        - $ref: '#/components/schemas/HealthReport'
    BatchResponse:
      type: object
      required: [index, results]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        results: {type: array, items: {$ref: '#/components/schemas/BatchResult'}, description: In the order of the operations.}
    BatchResult:
      type: object
      required: [service, id, created, changed]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        created: {type: boolean}
        changed: {type: boolean}
        digest: {type: string, description: Only for a registration. See the `Muster-Digest` header.}
        instance: {$ref: '#/components/schemas/Instance', description: Absent after a deregistration.}

    HeartbeatRequest:
      type: object
      description: Must contain at least one instance or report.
      properties:
        instances: {type: array, maxItems: 10000, items: {$ref: '#/components/schemas/Heartbeat'}}
        calls: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/CallReport'}}
        listener: {$ref: '#/components/schemas/ListenerReport'}
    Heartbeat:
      type: object
      required: [service, id]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        digest: {type: string, maxLength: 64, description: 'The `Muster-Digest` of the registration, or its `digest` in a batch.'}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
    CallReport:
      type: object
      description: The calls of one client to one service.
      required: [from, to, period, count]
      properties:
        from: {$ref: '#/components/schemas/Name', description: 'The caller. If it is registered, the token must have `write` or `identity` on it.'}
        to: {$ref: '#/components/schemas/Name', description: The service. It need not be registered.}
        period: {$ref: '#/components/schemas/Duration', description: The time since the previous report. 1s to 5m.}
        count: {type: integer, format: int64, minimum: 0, maximum: 10000000000, description: It can be 0 only if there are `stalled` tries.}
        failed: {type: integer, format: int64, minimum: 0, description: How many of the calls in `count` failed. 0 by default.}
        latencies: {$ref: '#/components/schemas/Latencies'}
        retries: {type: integer, format: int64, minimum: 0, description: 'The tries beyond the first of each call, including hedged tries.'}
        tries: {type: array, maxItems: 64, items: {$ref: '#/components/schemas/TryReport'}}
        instances: {type: array, maxItems: 5, items: {$ref: '#/components/schemas/InstanceFailures'}, description: The instances with the most failures.}
        identity: {$ref: '#/components/schemas/Name', description: 'The caller''s identity, if it has one.'}
        encrypted: {type: boolean, description: Whether all tries used mTLS.}
    Latencies:
      type: array
      description: Buckets with bounds of your choice.
      maxItems: 256
      items:
        type: object
        description: The calls or tries that took at most `up_to` and do not fall into a lower bucket.
        required: [up_to, count]
        properties:
          up_to: {$ref: '#/components/schemas/Duration'}
          count: {type: integer, format: int64, minimum: 0}
    TryReport:
      type: object
      description: The tries that had the same result on instances of one version.
      required: [result, count]
      properties:
        version: {type: string, maxLength: 128, description: The `metadata.version` of the instances.}
        result: {type: string, enum: [success, 4xx, '429', 5xx, refused, broken, timeout, no_instance, canceled]}
        count: {type: integer, format: int64, minimum: 1, maximum: 10000000000}
        latencies: {$ref: '#/components/schemas/Latencies'}
        policy: {type: integer, format: int64, minimum: 0, description: The `modify_index` of the policy that the caller followed.}
        pinned: {type: boolean, description: The version was selected by the policy's pin header.}
        retry: {type: boolean, description: The tries were not the first tries of their calls. Send this field only with `policy`.}
        stalled: {type: boolean, description: 'The tries are still waiting for response headers after 15 s. Only rollouts count them. Report them as `canceled` with a latency above 15 s, and again without `policy` when they end.'}
        unkeyed:
          type: integer
          format: int64
          minimum: 0
          description: >-
            How many of the tries had no sticky key, which tells a rollout how many calls its canary should have had. A node of version 0.1
            refuses a report with this field, so send it again without.
    InstanceFailures:
      type: object
      required: [id, failed_tries, cause, failing]
      properties:
        id: {$ref: '#/components/schemas/Name'}
        failed_tries: {type: integer, format: int64, minimum: 0}
        cause: {type: string, maxLength: 128, description: 'The cause of the last failure, such as `status 503` or `connection refused`.'}
        failing:
          type: boolean
          description: >-
            A caller's last two tries failed, or its only try did. In a response, this also means that the instance is still in discovery,
            and has been healthy ever since.
        successes:
          type: integer
          format: int64
          minimum: 0
          description: The successful tries at this instance, in the periods in which it had failed tries.
        successes_elsewhere:
          type: integer
          format: int64
          minimum: 0
          description: >-
            The same callers' successful tries on instances with a failure rate below 1%, during the periods in which this instance had
            failed tries. Successes from before the failures began are not counted. If this field is omitted, incidents do not identify an
            instance.
        successes_at_other_versions:
          type: integer
          format: int64
          minimum: 0
          description: >-
            The part of `successes_elsewhere` on instances of other versions. If this field is omitted, incidents do not identify a version.
    HeartbeatResponse:
      type: object
      required: [renewed, missing, mismatched]
      properties:
        renewed: {type: integer, description: 'How many instances were renewed, including those without a lease.'}
        missing: {type: array, items: {$ref: '#/components/schemas/InstanceName'}, description: Not registered.}
        mismatched: {type: array, items: {$ref: '#/components/schemas/InstanceName'}, description: 'Renewed, but stored with a different digest.'}
        superseded: {type: array, items: {$ref: '#/components/schemas/InstanceName'}, description: 'Not renewed, because a newer process has registered them.'}
        next_report: {$ref: '#/components/schemas/Duration', description: When to report calls again.}

    ServiceInstances:
      type: object
      required: [index, service, instances]
      properties:
        index:
          $ref: '#/components/schemas/Index'
          description: The index of the last change to the service. `Muster-Index` is the index of the whole state.
        service: {$ref: '#/components/schemas/Name'}
        instances: {type: array, items: {$ref: '#/components/schemas/Instance'}, description: Ordered by ID.}
        preserved: {$ref: '#/components/schemas/Preservation'}
        policy:
          $ref: '#/components/schemas/Policy'
          description: Present while the service has a policy and instances. A watch sends a snapshot whenever the policy changes.
    Policy:
      type: object
      description: At most 8 KiB. [Policies](policy.md) has the rules that callers follow.
      properties:
        service: {$ref: '#/components/schemas/Name'}
        split:
          type: object
          additionalProperties: {type: number, minimum: 0, maximum: 100}
          description: >-
            The percentage of calls for each `metadata.version`, in steps of 0.01. Unlisted versions share the remainder. A request can set
            up to 8 shares. Mutually exclusive with `auto_rollout`.
        auto_rollout:
          $ref: '#/components/schemas/Duration'
          description: >-
            Enables [automatic rollouts](rollouts.md) and sets the duration of each, from `10s` to `24h`. If omitted from a request, the
            current value is kept. `0s` disables automatic rollouts and discards all verdicts, but fails while a rejected version runs.
        sticky:
          type: object
          description: Calls with the same value go to the same version. Set one of the two fields.
          properties:
            header: {type: string, maxLength: 128}
            cookie: {type: string, maxLength: 128}
        pin_header: {type: string, maxLength: 128, description: The header whose value names the version for a call.}
        timeout: {$ref: '#/components/schemas/Duration', description: 'The timeout for a call, across all tries, until the response headers arrive.'}
        try_timeout: {$ref: '#/components/schemas/Duration', description: 'The timeout for a single try, until the response headers arrive.'}
        retries: {type: integer, minimum: 0, maximum: 10}
        routes: {type: array, maxItems: 32, items: {$ref: '#/components/schemas/Route'}}
        access: {$ref: '#/components/schemas/Access', description: 'If omitted, the current rules are kept. `{}` removes them. Only an operator may send rules that differ from the current ones.'}
        modify_index: {$ref: '#/components/schemas/Index', description: Ignored in a request.}
        split_since: {$ref: '#/components/schemas/Time', description: When the split was last changed. Ignored in a request.}
        rollouts:
          type: array
          items: {$ref: '#/components/schemas/PolicyRollout'}
          description: >-
            The versions that the service remembers, in the order in which their rollouts started. Only the last one can
            be running. Ignored in a request.
    Route:
      type: object
      description: The route with the longest matching path prefix applies. Omitted settings are inherited from the policy.
      required: [prefix]
      properties:
        prefix: {type: string, maxLength: 1024}
        idempotent: {type: boolean, description: 'Calls may be retried regardless of method, including `POST` and gRPC.'}
        timeout: {$ref: '#/components/schemas/Duration', description: '`0s` turns the timeout off.'}
        try_timeout: {$ref: '#/components/schemas/Duration', description: 'Not inherited if the route extends the timeout or turns it off.'}
        retries: {type: integer, minimum: 0, maximum: 10}
    PolicyResponse:
      allOf:
        - $ref: '#/components/schemas/Policy'
        - type: object
          properties:
            confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
            unconfirmed: {type: array, items: {type: string}, description: With `drain`. As for a deregistration.}
    PolicyList:
      type: object
      required: [index, policies]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        policies: {type: array, items: {$ref: '#/components/schemas/Policy'}}
    RolloutRequest:
      type: object
      required: [version]
      properties:
        version: {type: string, minLength: 1, maxLength: 128, description: The `metadata.version`.}
    RolloutResponse:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        rollout:
          $ref: '#/components/schemas/Rollout'
          description: Absent after a retry if the version has no healthy instance.
        confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
        unconfirmed: {type: array, items: {type: string}, description: With `drain`. As for a deregistration.}
    RolloutState:
      type: string
      enum: [running, promoted, skipped, rolled_back]
      description: >-
        The version is the canary while it is `running`. It is accepted if it is `promoted` or `skipped`, which means
        that it was accepted without a baseline comparison. It is rejected if it is `rolled_back`.
    RolloutSummary:
      type: object
      required: [version, state, since]
      properties:
        version: {type: string}
        state: {$ref: '#/components/schemas/RolloutState'}
        share:
          type: number
          description: The percentage of calls that the canary receives. Absent if it is 0, and after the verdict.
        since: {$ref: '#/components/schemas/Time', description: When the state last changed.}
    PolicyRollout:
      type: object
      required: [version, state]
      properties:
        version: {type: string}
        state: {$ref: '#/components/schemas/RolloutState'}
        cap:
          type: number
          description: >-
            The canary's maximum share in percent, set only during the first step. Callers compute the canary's fair share (its fraction of
            the healthy instances by weight) and use the lower of the two.
    Rollout:
      allOf:
        - $ref: '#/components/schemas/RolloutSummary'
        - type: object
          required: [service, id, started_at, healthy, baseline_healthy]
          properties:
            service: {$ref: '#/components/schemas/Name'}
            id: {$ref: '#/components/schemas/Index', description: The index at which the rollout started.}
            started_at: {$ref: '#/components/schemas/Time'}
            healthy: {type: integer, description: How many healthy instances the version has now.}
            baseline_healthy: {type: integer, description: How many healthy instances the accepted versions have together.}
            progress: {$ref: '#/components/schemas/RolloutProgress', description: Absent after the verdict.}
            reason: {$ref: '#/components/schemas/RolloutReason', description: The reason for the verdict. Absent until there is one.}
            message: {type: string, description: A human-readable form of the reason. The wording may change.}
            warning:
              type: string
              description: >-
                A human-readable explanation of why the rollout is not advancing, or why traffic is not routed as its state suggests.
    RolloutProgress:
      type: object
      description: '`elapsed` and the metrics reflect what the current leader has observed. They are 0 if the leader does not respond.'
      required: [step, elapsed, duration, canary, baseline]
      properties:
        step: {type: integer, minimum: 1, maximum: 2, description: 'The share is at most 5% in step 1.'}
        elapsed:
          $ref: '#/components/schemas/Duration'
          description: How long both the canary and the baseline have had a healthy instance. Advances every 5 s.
        duration: {$ref: '#/components/schemas/Duration', description: 'The rollout ends when `elapsed` reaches this duration, or later if it lacks calls.'}
        needs_operator: {type: boolean, description: 'Waiting will probably not lead to a verdict, for the reason in `warning`.'}
        canary: {$ref: '#/components/schemas/RolloutStats'}
        baseline: {$ref: '#/components/schemas/RolloutStats'}
    RolloutReason:
      type: object
      description: |
        The rule that ended a rollout, and the metrics it compared. These may cover only the most recent calls.

        | `code` | `state` | meaning | fields that matter |
        | --- | --- | --- | --- |
        | `passed` | `promoted` | the last comparison found no fault | `calls` and `successful` of `canary` |
        | `manual` | `promoted` | requested by a client, which the history identifies | |
        | `already_running` | `skipped` | it was running when automatic rollouts were enabled or restored | |
        | `no_baseline` | `skipped` | no instance of the baseline was registered | |
        | `baseline_unhealthy` | `skipped` | the baseline had no healthy instance for 30 s | |
        | `baseline_failing` | `skipped` | only the baseline failed most of its calls for 30 s, or it received none of its share | |
        | `no_traffic` | `skipped` | the service was idle for the duration | |
        | `failures` | `rolled_back` | more of its calls fail or stall | `calls`, `failed` and `stalled` of both |
        | `client_errors` | `rolled_back` | more of its calls get 4xx, fail or stall | those, and `client_errors` |
        | `most_failed` | `rolled_back` | most of its calls failed | `calls` and `failed` of `canary` |
        | `slow_median` | `rolled_back` | it is slower | `median` of both |
        | `slow_p90` | `rolled_back` | its tail latency is higher | `p90` of both |
        | `crashes` | `rolled_back` | its instances crash or turn unhealthy | `crashes` of both |
        | `unhealthy` | `rolled_back` | it had no healthy instance for 30 s, after a crash or a failed check | |
        | `no_identity` | `rolled_back` | it lacked the mutual TLS that the access rules require, for 30 s | |
        | `no_calls` | `rolled_back` | it received none of its share of the calls | `calls` of `baseline` |
        | `aborted` | `rolled_back` | requested by a client, which the history identifies | |
        | `superseded` | `rolled_back` or `skipped` | another new version has started | `superseded_by` |
        | `stopped` | none; only in the history | its instances were stopped, so the version is new again | |
      required: [code]
      properties:
        code:
          type: string
          enum: [passed, manual, already_running, no_baseline, baseline_unhealthy, baseline_failing, no_traffic,
            failures, client_errors, most_failed, slow_median, slow_p90, crashes, unhealthy, aborted, superseded,
            no_identity, no_calls, stopped]
        canary: {$ref: '#/components/schemas/RolloutStats', description: Absent if all of its values are 0.}
        baseline: {$ref: '#/components/schemas/RolloutStats', description: Absent if all of its values are 0.}
        superseded_by: {type: string, description: The newer version.}
    RolloutStats:
      type: object
      description: The canary or the baseline during a rollout. Only the first try of each call counts.
      required: [calls, successful, failed, stalled, client_errors, crashes, median, p90]
      properties:
        calls: {type: integer, format: int64}
        successful: {type: integer, format: int64, description: Calls with a status below 400.}
        failed: {type: integer, format: int64, description: 'Calls with status 5xx or 429, or with no response.'}
        stalled: {type: integer, format: int64, description: 'Calls with no response headers after 15 s, regardless of the eventual result.'}
        client_errors: {type: integer, format: int64, description: Calls with any other 4xx status.}
        crashes:
          type: integer
          format: int64
          description: The number of 5 s periods in which instances crashed or became unhealthy.
        median:
          $ref: '#/components/schemas/Duration'
          description: The median latency of successful calls after the first quarter of the rollout, or `0s`.
        p90: {$ref: '#/components/schemas/Duration', description: The 90th percentile latency of the same calls.}
    Preservation:
      type: object
      description: Present while instances stay in discovery although [their checks time out](health-checks.md#limit-for-timeouts).
      required: [reason]
      properties:
        reason: {type: string}
    ServiceList:
      type: object
      required: [index, services]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        services: {type: array, items: {$ref: '#/components/schemas/ServiceSummary'}}
    ServiceSummary:
      type: object
      description: '`healthy`, `unhealthy`, `unknown` and `maintenance` add up to `instances`.'
      required: [name, instances, healthy, unhealthy, unknown, maintenance, warning, preserved, tags, zones, modify_index]
      properties:
        name: {$ref: '#/components/schemas/Name', description: The service name as the first instance registered it.}
        instances: {type: integer}
        healthy: {type: integer}
        unhealthy: {type: integer}
        unknown: {type: integer}
        maintenance: {type: integer}
        warning: {type: integer, description: 'Healthy instances with a check in the warning state, excluding preserved instances.'}
        preserved: {type: integer, description: Healthy instances whose checks time out.}
        mixed_weights:
          type: boolean
          description: Some instances [count with](balancing.md#weights) Consul's default weight 1, and others with the default 100 of this API.
        mixed_versions: {type: boolean, description: 'The service has automatic rollouts, and its instances do not all have the same version.'}
        tags: {type: array, items: {type: string}}
        zones:
          type: object
          description: Instances without a zone are under the empty name.
          additionalProperties:
            type: object
            required: [instances, healthy]
            properties:
              instances: {type: integer}
              healthy: {type: integer}
        modify_index: {$ref: '#/components/schemas/Index', description: The index of the last change or deregistration of any instance.}
        changed_at: {$ref: '#/components/schemas/Time', description: The time of `modify_index`.}
        rollout: {$ref: '#/components/schemas/RolloutSummary', description: The latest rollout. Absent unless automatic rollouts are enabled.}
        served_from:
          type: array
          description: The other sites from which the service has healthy copies. `healthy` includes them.
          items: {$ref: '#/components/schemas/SiteSummary'}
    SiteSummary:
      type: object
      required: [site, healthy, since]
      properties:
        site: {type: string, description: The site name assigned by `muster sync cluster`.}
        healthy: {type: integer}
        since: {$ref: '#/components/schemas/Time', description: When the service began to be served from that site.}
    MaintenanceList:
      type: object
      required: [index, instances]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        instances: {type: array, items: {$ref: '#/components/schemas/MaintenanceEntry'}}
        hosts:
          type: array
          items: {$ref: '#/components/schemas/Maintenance'}
          description: The hosts in maintenance, if the caller may read `_hosts`.
    MaintenanceEntry:
      type: object
      required: [service, id, registered]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        reason: {type: string}
        registered: {type: boolean}
        host: {type: string, description: Set if the instance is only in maintenance because this host is.}
        until: {$ref: '#/components/schemas/Time', description: When a retained maintenance expires.}

    WatchEvent:
      oneOf:
        - $ref: '#/components/schemas/SnapshotEvent'
        - $ref: '#/components/schemas/DeltaEvent'
        - $ref: '#/components/schemas/BookmarkEvent'
        - $ref: '#/components/schemas/ResetEvent'
        - $ref: '#/components/schemas/TransitionsEvent'
        - $ref: '#/components/schemas/HelloEvent'
      discriminator:
        propertyName: event
        mapping:
          snapshot: '#/components/schemas/SnapshotEvent'
          delta: '#/components/schemas/DeltaEvent'
          bookmark: '#/components/schemas/BookmarkEvent'
          reset: '#/components/schemas/ResetEvent'
          transitions: '#/components/schemas/TransitionsEvent'
          hello: '#/components/schemas/HelloEvent'
    SnapshotEvent:
      type: object
      description: All instances of one service. Replace your copy. The list is empty if no instance matches or the service does not exist.
      required: [event, data]
      properties:
        event: {type: string, const: snapshot}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/ServiceInstances'}
    DeltaEvent:
      type: object
      description: The changes of one service.
      required: [event, data]
      properties:
        event: {type: string, const: delta}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/Delta'}
    BookmarkEvent:
      type: object
      description: You have all changes up to the index. A node sends one at least every 15 s.
      required: [event, data]
      properties:
        event: {type: string, const: bookmark}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/Bookmark'}
    ResetEvent:
      type: object
      description: >-
        Discard everything. Snapshots of all watched services follow. Sent at the start with `all=true`, and if the watch can't resume at
        your position.
      required: [event, data]
      properties:
        event: {type: string, const: reset}
        data: {$ref: '#/components/schemas/Bookmark'}
    TransitionsEvent:
      type: object
      description: >-
        The transitions of the watched services since the last ID, newest first, up to 1,000. Instance filters do not apply. A watch that
        starts without a position receives no transitions in its first set of events. A watch of all services also receives cluster
        transitions if its token has `metrics`. The record of a crash loop is sent again with each exit, and no event removes the records
        that it replaces.
      required: [event, data]
      properties:
        event: {type: string, const: transitions}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/TransitionList'}
    HelloEvent:
      type: object
      description: The first event of an acknowledging watch.
      required: [event, data]
      properties:
        event: {type: string, const: hello}
        data: {$ref: '#/components/schemas/Hello'}
    Delta:
      type: object
      required: [index, service, upserted, removed]
      properties:
        index: {$ref: '#/components/schemas/Index', description: The index of the last change of the service.}
        service: {$ref: '#/components/schemas/Name'}
        upserted: {type: array, items: {$ref: '#/components/schemas/Instance'}}
        removed:
          type: array
          items: {$ref: '#/components/schemas/Name'}
          description: The IDs of instances that are gone or no longer match. Ignore those that you do not know.
        preserved: {$ref: '#/components/schemas/Preservation'}
    Bookmark:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        age: {$ref: '#/components/schemas/Duration', description: How stale the state of the node may be.}
        ack: {type: boolean, description: A drain waits until you acknowledge this event.}
        checksum:
          type: integer
          format: int64
          description: >-
            The sum modulo 2^32 of a 32-bit FNV-1a hash for each instance and policy. The hashed text has these fields, joined by spaces:
            `modify_index service id address port status` of an instance, and `modify_index service` of a policy.
    Hello:
      type: object
      required: [watch]
      properties:
        watch: {type: string, description: The ID of the watch.}
    AckRequest:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index', description: The ID of the last event that the client has applied.}

    HistoryEventList:
      type: object
      required: [index, counts, summary, events]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        counts:
          type: object
          description: >-
            The number of events of each `kind` in the whole period, including events beyond the limit. Each exit in a crash loop is
            counted, and each released version is counted once. `change`, `cluster` and kinds with no events are omitted.
          additionalProperties: {type: integer}
        summary: {type: string, description: 'A human-readable form of the counts, such as `1 incident and 2 crashes`. Empty if there are none.'}
        events: {type: array, items: {$ref: '#/components/schemas/HistoryEvent'}}
        truncated: {type: boolean, description: 'Older events match too, but exceed the limit.'}
        complete_since: {$ref: '#/components/schemas/Time', description: Events before this time may be missing. Absent if the history is complete from `since` onward.}
    HistoryEvent:
      type: object
      description: A group of related transitions.
      required: [kind, message, time, end, transitions]
      properties:
        kind: {type: string, enum: [incident, failover, crash, unhealthy, rollback, release, cluster, change, node, down, degraded], description: 'See [the kinds](history.md#events). Only `muster why --follow` prints the last three.'}
        service: {$ref: '#/components/schemas/Name', description: Absent for a failed machine and for the cluster.}
        message:
          type: string
          description: >-
            A human-readable sentence that begins with the service name. The wording may change, and it can contain text supplied by
            clients. Scripts should read `transitions`.
        time: {$ref: '#/components/schemas/Time', description: When it began.}
        end: {$ref: '#/components/schemas/Time', description: 'When it ended, or when it was last recorded.'}
        ongoing: {type: boolean, description: 'An incident is still open, or the service is still served from another site.'}
        by: {type: string, description: 'A short name for the client. Absent if the registry made the change, or if several clients were involved.'}
        transitions: {type: array, items: {$ref: '#/components/schemas/Transition'}, description: 'The first ten, oldest first.'}
        omitted_transitions: {type: integer, description: The number of omitted transitions.}
    Incident:
      type: object
      description: A period during which [calls to a service were failing](history.md#incidents). It does not identify callers.
      required: [ended, begin, end, calls, failed_calls]
      properties:
        ended: {type: boolean, description: 'An incident has two transitions: one while it is open, and one after its end.'}
        begin: {$ref: '#/components/schemas/Time', description: When the first failures were reported.}
        end: {$ref: '#/components/schemas/Time', description: When the most recent failures were reported.}
        calls: {type: integer, format: int64, description: An estimate of the calls between the first failure and the last.}
        failed_calls: {type: integer, format: int64}
        incomplete: {type: boolean, description: 'The leader was down for part of the incident, so the counts are lower bounds.'}
        calls_stopped: {type: boolean, description: The incident ended because no more calls were reported.}
        result: {type: string, description: 'The most common result of the failed tries when the incident began, such as `5xx`.'}
        version: {type: string, description: Set if the failures were confined to one version.}
        instances: {type: array, items: {type: string}, description: Set if the failures were confined to a few instances.}
    TransitionList:
      type: object
      required: [index, transitions]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        transitions: {type: array, items: {$ref: '#/components/schemas/Transition'}}
        truncated: {type: boolean, description: 'Older transitions match too, but exceed the limit.'}
        complete_since:
          $ref: '#/components/schemas/Time'
          description: >-
            From this time on, only registration updates and failed starts can be missing. Absent if the history is complete from `since`
            onward.
    Transition:
      type: object
      description: >-
        One record of the [history](history.md). Of the fields `instance`, `policy`, `rollout`, `incident`, `failover` and `cluster`, it has
        exactly the one that `kind` names.
      required: [kind, index, term, time, message]
      properties:
        kind: {type: string, enum: [instance, policy, rollout, incident, failover, cluster]}
        service: {$ref: '#/components/schemas/Name', description: Absent for the cluster.}
        index: {$ref: '#/components/schemas/Index', description: The index of the log entry with the change.}
        term: {type: integer, format: int64, description: The Raft term of the leader.}
        time:
          $ref: '#/components/schemas/Time'
          description: By the clock of the leader. Two leaders may have different clocks, so order transitions by `index`.
        by: {$ref: '#/components/schemas/Origin', description: The client that requested the change. Absent if the registry made the change itself.}
        message:
          type: string
          description: A human-readable summary of the other fields. The wording may change, and it can contain text supplied by clients.
        instance: {$ref: '#/components/schemas/InstanceChange'}
        policy: {$ref: '#/components/schemas/PolicyChange'}
        rollout: {$ref: '#/components/schemas/RolloutChange'}
        incident: {$ref: '#/components/schemas/Incident'}
        failover: {$ref: '#/components/schemas/Failover'}
        cluster: {$ref: '#/components/schemas/ClusterChange'}
    Origin:
      type: object
      description: The sender of a request. In a secure cluster, either the token or the operator is set.
      required: [address]
      properties:
        address: {type: string, description: The IP address of the client.}
        user_agent:
          type: string
          description: >-
            Up to 100 bytes of its `User-Agent`. `muster` and the Go SDK send the names of the application, the user and the host. A
            client can send any name.
        token: {type: string, description: The name of its token.}
        token_id: {type: string, description: The ID of its token.}
        operator: {type: string, description: The name in its certificate.}
    InstanceChange:
      type: object
      description: |
        A change to an instance. `from` and `to` are equal if only the registration or the reason of a maintenance has changed, if
        the lease of an unhealthy instance has expired, or if a process has exited without ever being registered. In that last case they
        are `absent`, or the condition of an instance that another process has registered with the same ID.

        | `cause` | meaning | further fields |
        | --- | --- | --- |
        | `registered` | a client registered it | `new_process`, `new_version`, `changes` |
        | `deregistered` | a client deregistered it | |
        | `exited` | its process exited unexpectedly | `exit` |
        | `start_failed` | its process exited before becoming healthy | `exit` |
        | `reported` | a client reported its health | `check`, `output` |
        | `maintenance` | maintenance began, changed or ended | `reason`, `host` |
        | `lease_expired` | the `ttl` of its lease or of a check expired | `check`, `period`, `since`, `seen_by` |
        | `lease_revived` | a heartbeat arrived after the expiry | `seen_by` |
        | `lease_reaped` | the `deregister_after` of its lease or of a check expired; without `period`, its lease expired and another service took its address and port | `check`, `period`, `seen_by` |
        | `check_passed` | a check passed | `check`, `output`, `seen_by` |
        | `check_failed` | it responded that it is unhealthy, or refused the connection | `check`, `output`, `seen_by` |
        | `check_silent` | it did not respond | `check`, `output`, `seen_by` |
        | `check_not_run` | the check could not run, for example because its address is forbidden | `check`, `output`, `seen_by` |
        | `host` | a check of its [host](consul.md#both-apis) has changed | `check` |
        | `restored` | an operator restored a backup | `changes` |
      required: [id, address, from, to, cause]
      properties:
        id: {$ref: '#/components/schemas/Name'}
        version: {type: string, description: 'Its `metadata.version`, shortened.'}
        address: {type: string}
        from: {$ref: '#/components/schemas/Condition'}
        to: {$ref: '#/components/schemas/Condition'}
        cause:
          type: string
          enum: [registered, deregistered, reported, maintenance, lease_expired, lease_revived, lease_reaped, check_passed, check_failed,
            check_silent, check_not_run, restored, host, exited, start_failed]
        new_process: {type: boolean, description: A new process registered the instance without a clean deregistration by the previous one.}
        new_version:
          type: boolean
          description: >-
            The first instance of a release without a rollout: the history has instances of the service, but none with this version and no
            rollout of it.
        changes:
          type: array
          items: {$ref: '#/components/schemas/FieldChange'}
          description: How the registration differs from the one it replaced.
        check: {type: string, description: The name of the check. Absent for the instance as a whole.}
        output: {type: string, maxLength: 256, description: 'The output of the check or report, truncated.'}
        seen_by: {type: array, items: {type: string}, description: 'The nodes that observed the instance, if the registry made the change.'}
        period: {$ref: '#/components/schemas/Duration', description: The `ttl` or `deregister_after` that expired.}
        since:
          type: string
          enum: [heartbeat, election, node_lost]
          description: >-
            When the `ttl` began: with the last heartbeat or report, with the election of the leader, or with the loss of the node that
            forwarded the last heartbeat.
        reason: {type: string, maxLength: 256, description: 'The reason for the maintenance, truncated.'}
        host: {type: string, description: Set if the maintenance applies to a host.}
        exit: {$ref: '#/components/schemas/RecordedExit'}
    Condition:
      type: string
      enum: [absent, healthy, unhealthy, unknown, maintenance]
      description: '`maintenance` takes precedence over any status.'
    RecordedExit:
      description: >-
        A crash loop has one transition. If a process of the same ID and version ends in the same way within six minutes, its transition
        replaces that of the previous exit, and those of the restart in between.
      allOf:
        - $ref: '#/components/schemas/Exit'
        - type: object
          required: [failed, count, first]
          properties:
            failed: {type: boolean, description: The process was terminated by a signal or exited with a nonzero status.}
            count: {type: integer, minimum: 1, description: The number of exits that the transition represents.}
            first: {$ref: '#/components/schemas/Time', description: The time of the first exit. The transition carries the time of the last one.}
    FieldChange:
      type: object
      description: A difference between two registrations of an instance, or between two policies.
      required: [field]
      properties:
        field:
          type: string
          description: The path of the field. `more` ends a list that was too long, and its `new` is the number of omitted changes.
          enum: [address, port, identity, zone, weight, lease.ttl, lease.deregister_after, checks, tags, metadata,
            access.enforce, sticky.header, sticky.cookie, pin_header, timeout, try_timeout, auto_rollout, retries, routes,
            split, access.allow, more]
        key:
          type: string
          description: >-
            The entry of `metadata`, `split`, `tags` or `access.allow`. An entry of the last two has the value `true`. In `split`, it is
            absent for the instances without a version.
        old:
          $ref: '#/components/schemas/FieldValue'
          description: Absent if the field or the entry was not set, and for `checks` and `routes`.
        new: {$ref: '#/components/schemas/FieldValue', description: Absent in the same cases as `old`.}
    FieldValue:
      description: A value with the type of its field. Strings are shortened to 48 bytes.
      oneOf: [{type: string}, {type: number}, {type: boolean}]
    PolicyChange:
      type: object
      description: A client's change to a policy. Empty if the policy was written unchanged.
      properties:
        deleted: {type: boolean}
        changes: {type: array, items: {$ref: '#/components/schemas/FieldChange'}, description: Absent after a deletion.}
    RolloutChange:
      type: object
      description: A rollout started, a version received a verdict, or a rejected version was reset for a retry.
      required: [version, stage]
      properties:
        version: {type: string}
        stage:
          type: string
          enum: [started, retried, promoted, skipped, rolled_back]
          description: The last three are verdicts.
        reason: {$ref: '#/components/schemas/RolloutReason', description: Only with a verdict.}
    Failover:
      type: object
      description: The start or end of a period during which a service was served from other sites.
      required: [ended, sites]
      properties:
        ended: {type: boolean}
        begin: {$ref: '#/components/schemas/Time', description: Absent if the start was dropped from the history before the failover ended.}
        sites: {type: array, maxItems: 5, items: {type: string}, description: 'The sites of the first copies and, once the failover has ended, of the last ones.'}
        remote_only: {type: boolean, description: 'The history showed no instance of the service at this site, so there was no local failure.'}
    ClusterChange:
      type: object
      description: A node started, or an operator restored a backup. Visible only to callers with the `metrics` permission.
      required: [action]
      properties:
        action: {type: string, enum: [node_started, restored], description: The other fields belong to `node_started`.}
        node: {type: string, description: The name of the node.}
        version: {type: string, description: The Muster version.}
        started_at: {$ref: '#/components/schemas/Time', description: By the clock of the node.}
        after_crash: {type: boolean, description: The node's previous process did not shut down cleanly.}
    MissingNodes:
      type: array
      items: {type: string}
      description: The nodes that did not respond. Their data is missing.
    WatcherList:
      type: object
      required: [watchers, missing_nodes]
      properties:
        watchers:
          type: array
          items:
            type: object
            required: [name, count, node]
            properties:
              name: {type: string, description: 'The `caller` parameter, falling back to `ack` and then to the product in `User-Agent`.'}
              count: {type: integer}
              node: {type: string}
        missing_nodes: {$ref: '#/components/schemas/MissingNodes'}
    ConditionList:
      type: object
      required: [index, counts, services]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        counts:
          type: object
          additionalProperties: {type: integer}
          description: The number of services with each condition, including those that `brief` omits.
        check_first:
          $ref: '#/components/schemas/Name'
          description: The service that is most likely the cause of the trouble. Absent without trouble, and while the reports can't tell yet.
        failed_place: {$ref: '#/components/schemas/FailedPlace'}
        services: {type: array, items: {$ref: '#/components/schemas/ServiceCondition'}}
    FailedPlace:
      type: object
      description: A machine or a zone in which instances of several services have failed, and no instance is healthy.
      required: [kind, name, services, instances, since]
      properties:
        kind: {type: string, enum: [machine, zone]}
        name: {type: string, description: The address or the zone.}
        services: {type: integer}
        instances: {type: integer}
        since: {$ref: '#/components/schemas/Time', description: When the first instance failed.}
    ServiceCondition:
      type: object
      required: [service, condition, instances, receiving]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        condition: {type: string, enum: [down, degraded, unknown, maintenance, working]}
        cause:
          type: string
          enum: [crashed, start_failed, removed, not_registered, no_identity, unhealthy, calls_failing, rejected_version, version_failing,
            instance_failing, crash_loop, no_heartbeats, failover, starting, restored, stale_state, missing_reports, maintenance]
          description: The main reason for the condition. Absent if the service is working. A later release may add causes.
        message: {type: string, description: 'Everything that is wrong, for people. Its wording may change, and it can contain text from clients.'}
        since: {$ref: '#/components/schemas/Time', description: 'When the cause began, if that is known.'}
        instances: {type: integer, description: The number of registered instances with any status.}
        receiving: {type: integer, description: The number of instances to which the service's policy sends traffic.}
        receivers: {type: array, items: {$ref: '#/components/schemas/Name'}, description: The sorted IDs of those instances.}
        idle:
          type: object
          additionalProperties: {type: string, enum: [rejected, no_share, stale, no_identity]}
          description: Why the other healthy instances get no traffic, by ID.
        split:
          type: object
          additionalProperties: {type: number}
          description: The percentage that callers send to each listed version now, including the shares of an automatic rollout.
        failed_ratio: {type: number, description: 'The fraction of recent calls that failed after all retries. Absent if it is below 1%.'}
        failing_version: {type: string, description: The version that has nearly all failed tries while another one works.}
        failed_tries:
          type: array
          items: {$ref: '#/components/schemas/InstanceFailures'}
          description: The receiving instances with recent failed tries, the worst first.
        caused_by:
          type: array
          items: {$ref: '#/components/schemas/Name'}
          description: The services to which this service's own calls fail, if that explains its failures.
    CallList:
      type: object
      required: [window, calls, services, missing_nodes]
      properties:
        window: {$ref: '#/components/schemas/Duration', description: The period that the metrics cover. At least five report intervals.}
        calls: {type: array, items: {$ref: '#/components/schemas/CallSummary'}}
        services: {type: array, items: {$ref: '#/components/schemas/ServiceCalls'}}
        missing_nodes: {$ref: '#/components/schemas/MissingNodes'}
        incomplete_nodes:
          type: array
          items: {type: string}
          description: >-
            The nodes that dropped reports within the window for lack of room, so that callers or services may be missing here. Rollouts
            and incidents still count those calls.
    CallSummary:
      type: object
      required: [from, to, rate, failed_ratio, failing, retry_ratio, p99]
      properties:
        from: {$ref: '#/components/schemas/Name'}
        to: {$ref: '#/components/schemas/Name'}
        rate:
          type: number
          description: >-
            Calls per second over the period that the reports cover. With several clients this is an estimate that can be up to 10% too low,
            or more during a pair's first minutes.
        failed_ratio: {type: number, description: 'The fraction of calls that failed after all retries, from 0 to 1.'}
        failing: {type: boolean, description: Whether the failure rate is at least 1%.}
        retry_ratio: {type: number, description: 'Retries and hedged tries as a fraction of all tries, from 0 to 1.'}
        encrypted_ratio: {type: number, description: 'The fraction of calls with mutual TLS, up to 1. Missing if there are none.'}
        access: {$ref: '#/components/schemas/Verdict', description: The worst access result among the clients with this name. Absent if the service has no access rules.}
        p99:
          $ref: '#/components/schemas/Duration'
          description: The 99th percentile of the latency, rounded up by at most 25%, from `100µs` to `1m40s`. `0s` if none was reported.
    ServiceCalls:
      type: object
      description: The calls from all callers to one service, and their tries. The first five metrics have the same meaning as in a pair.
      required: [service, rate, failed_ratio, failing, retry_ratio, p99, results, versions, instances]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        rate: {type: number}
        failed_ratio: {type: number}
        failing: {type: boolean, description: Whether the failure rate is at least 1%.}
        retry_ratio: {type: number}
        p99: {$ref: '#/components/schemas/Duration'}
        results: {type: object, additionalProperties: {type: integer, format: int64}, description: The number of tries with each result.}
        versions: {type: array, items: {$ref: '#/components/schemas/VersionTries'}, description: 'Beyond 20 versions, the least frequent are combined as `(other)`.'}
        instances: {type: array, items: {$ref: '#/components/schemas/InstanceFailures'}, description: 'At most 5, worst first.'}
    VersionTries:
      type: object
      required: [version, tries, traffic_ratio, failed_ratio, failing, p99, results]
      properties:
        version: {type: string, description: Empty for instances without `metadata.version`.}
        tries: {type: integer, format: int64}
        traffic_ratio: {type: number, description: 'This version''s fraction of all tries, from 0 to 1.'}
        failed_ratio: {type: number, description: 'The fraction of its tries that failed, from 0 to 1.'}
        failing: {type: boolean, description: Whether the failure rate is at least 1%.}
        p99: {$ref: '#/components/schemas/Duration'}
        results: {type: object, additionalProperties: {type: integer, format: int64}, description: The number of tries with each result.}
    CallSeries:
      type: object
      required: [step, services, missing_nodes]
      properties:
        step: {$ref: '#/components/schemas/Duration', description: The period of a point.}
        services:
          type: object
          description: The points of each service, oldest first. A step has no point if there were no calls, or their report is lost.
          additionalProperties: {type: array, items: {$ref: '#/components/schemas/CallPoint'}}
        missing_nodes: {$ref: '#/components/schemas/MissingNodes'}
    CallPoint:
      type: object
      required: [time, count, rate, failed_ratio, failing, p99]
      properties:
        time: {$ref: '#/components/schemas/Time', description: When the step begins.}
        count:
          type: number
          description: >-
            May be fractional. Reports do not include the time of each call, so calls are spread evenly over the report's period, or over
            the minute into which a node aggregated them.
        rate: {type: number, description: Calls per second.}
        failed_ratio: {type: number, description: 'The fraction of calls that failed, from 0 to 1.'}
        failing: {type: boolean, description: Whether the failure rate is at least 1%.}
        p99: {$ref: '#/components/schemas/Duration'}

    Cluster:
      type: object
      required: [id, term, commit_index, writes, nodes, failure_tolerance, elections]
      properties:
        id: {type: string, description: Empty before the node belongs to a cluster.}
        leader: {type: string, description: The name of the leader. Absent if no leader is known.}
        leader_since:
          $ref: '#/components/schemas/Time'
          description: When the leader was elected, or when the node lost its leader.
        term: {type: integer, format: int64}
        commit_index: {$ref: '#/components/schemas/Index', description: 'The index of the last write, not of Raft''s own entries.'}
        writes:
          type: object
          description: Whether writes through this node can succeed now.
          required: [available]
          properties:
            available: {type: boolean}
            reason:
              type: string
              description: >-
                What is wrong, and what to do. Writes that fail have the same reason in their `detail`. A node without a cluster says what
                it waits for. If writes are available, a reason means that this node can't reach the leader, and another node relays its
                writes.
        nodes: {type: array, items: {$ref: '#/components/schemas/Node'}}
        failure_tolerance:
          type: integer
          description: How many more voters can fail without losing quorum. Only healthy voters count. 0 without a healthy leader.
        elections: {type: integer, format: int64, description: The number of new leaders that this node has seen since its start.}
        state_check:
          type: object
          description: >-
            The latest comparison of this node's state hash with those of the voters. The nodes compare them every 10 s. Absent before the
            first comparison.
          required: [index, time, nodes]
          properties:
            index: {$ref: '#/components/schemas/Index'}
            time: {$ref: '#/components/schemas/Time'}
            nodes: {type: array, items: {type: string}, description: 'This node, and the voters with the same hash.'}
    Node:
      type: object
      description: >-
        A member of the cluster. If it does not respond, its `state` is `unknown`, and `started_at` and the fields about its state hash and
        its disk are absent.
      required: [id, raft_id, peer, role, state, gossip_state, health, applied_index, elections]
      properties:
        id: {type: string, description: Its name. Two nodes may have the same one for a while.}
        raft_id: {type: string, description: Unique. It belongs to the data directory.}
        http: {type: string, description: The base URL of its API.}
        peer: {type: string}
        gossip: {type: string}
        dns: {type: string, description: The address on which it listens for DNS queries.}
        zone: {type: string}
        datacenter: {type: string}
        metadata: {type: object, additionalProperties: {type: string}}
        version: {type: string}
        role: {type: string, enum: [voter, nonvoter]}
        state: {type: string, enum: [leader, follower, candidate, shutdown, unknown]}
        gossip_state: {type: string, enum: [alive, dead], description: Whether the node is a gossip member. This does not indicate its health.}
        health:
          type: string
          enum: [healthy, catching_up, unhealthy, stopped, unreachable]
          description: '[As the responding node sees it](../guides/monitoring.md#when-a-node-is-healthy).'
        problem: {type: string, description: 'Why the node is unhealthy, and what to do.'}
        tls:
          type: object
          description: What a secure node last reported about its TLS directory. Visible only to operators.
          required: [loaded_at, expires_at, ca_expires_at, gossip_keys]
          properties:
            loaded_at: {$ref: '#/components/schemas/Time', description: When the node loaded the certificates that it is using.}
            expires_at: {$ref: '#/components/schemas/Time', description: When the node's own certificate expires.}
            ca_expires_at: {$ref: '#/components/schemas/Time', description: The first expiry among the CAs in its chain.}
            reload_error: {type: string, description: Why a changed file cannot be loaded. The node would fail to restart.}
            gossip_keys: {type: array, items: {type: string}, description: Fingerprints of the keys. The first key encrypts.}
            services:
              type: object
              description: The CA for services, if the node has one.
              required: [issuer, trusted, expires_at]
              properties:
                issuer: {type: string, description: The fingerprint of the CA that signs.}
                trusted: {type: array, items: {type: string}, description: The fingerprints of all CAs in `services.crt`.}
                expires_at: {$ref: '#/components/schemas/Time', description: The first expiry in the chain of the issuer.}
        health_since: {$ref: '#/components/schemas/Time', description: When the node stopped or became unreachable.}
        applied_index: {$ref: '#/components/schemas/Index', description: 0 if it is unknown.}
        last_contact:
          $ref: '#/components/schemas/Duration'
          description: The time since it last had contact with the leader, or since its last response. Absent if it is unknown.
        elections: {type: integer, description: 'The number of elections that the node won, according to the retained events.'}
        state_hash: {type: string, description: The hash of its state at `state_hash_index`.}
        state_hash_index: {$ref: '#/components/schemas/Index', description: Only hashes at the same index can be compared.}
        started_at: {$ref: '#/components/schemas/Time'}
        disk_free: {type: integer, format: int64, description: In bytes.}
        disk_size: {type: integer, format: int64, description: In bytes.}
        disk_reserve: {type: integer, format: int64, description: The node accepts only urgent writes when fewer bytes than this are free.}
    ClusterAddresses:
      type: object
      required: [id, nodes]
      properties:
        id: {type: string}
        nodes:
          type: array
          items:
            type: object
            required: [http]
            properties:
              http: {type: string, description: The base URL of its API. Empty if it is unknown.}
    Self:
      type: object
      required: [id, raft_id, cluster_id, state, applied_index, state_hash, age, version, time]
      properties:
        id: {type: string, description: Its name.}
        raft_id: {type: string}
        cluster_id: {type: string}
        state: {type: string, enum: [leader, follower, candidate, shutdown]}
        applied_index: {$ref: '#/components/schemas/Index'}
        target_index:
          $ref: '#/components/schemas/Index'
          description: The index that the node must apply to catch up after starting. Set only while it is catching up.
        state_hash: {type: string, description: Nodes with the same `applied_index` have the same hash.}
        age: {$ref: '#/components/schemas/Duration', description: How stale its state may be.}
        version: {type: string}
        time: {$ref: '#/components/schemas/Time', description: The time on the node's clock.}
    Diagnosis:
      type: object
      required: [disk_free, disk_reserve, disk_full, disk_sync, links]
      properties:
        disk_free: {type: integer, format: int64, description: In bytes.}
        disk_reserve: {type: integer, format: int64, description: In bytes.}
        disk_full: {type: boolean, description: The node accepts only urgent writes.}
        disk_sync: {$ref: '#/components/schemas/Duration', description: The median time of a sync; 0 if the disk is full.}
        disk_error: {type: string, description: Why `disk_sync` could not be measured.}
        registry_size: {type: integer, format: int64, description: The estimated memory of the registry in bytes.}
        registry_capacity: {type: integer, format: int64, description: 'The size at which [the registry is full](limits.md#the-registry) while this node leads.'}
        links:
          type: array
          items:
            type: object
            description: Another node, with an error for each port that this node cannot reach.
            required: [id, raft_id]
            properties:
              id: {type: string}
              raft_id: {type: string}
              peer_error: {type: string}
              tls_failed: {type: boolean, description: A certificate is the cause of `peer_error`.}
              gossip_tcp_error: {type: string}
              gossip_udp_error: {type: string}
              alive: {type: boolean, description: 'The other node is running, because it responded to a probe or recently contacted this node.'}
    ClusterEventList:
      type: object
      required: [events]
      properties:
        events: {type: array, items: {$ref: '#/components/schemas/ClusterEvent'}}
    ClusterEvent:
      type: object
      description: |
        An event observed by the longest-running node since it started. The type determines the optional fields:

        | type | when | further fields |
        | --- | --- | --- |
        | `leader_elected` | once for each leader | `term`, `previous_leader`, `cause`: `transferred` with a `reason`, or `lost` |
        | `node_started` | a new process responds | `version`, `previous_version`, `last_seen`, `cause`: `after_stop`, or `after_crash` if no shutdown was announced |
        | `node_stopped` | the node announced its shutdown | `version` |
        | `node_unreachable` | three consecutive requests failed, and no shutdown was announced | `reason`, `last_seen` |
        | `node_reachable` | the same process responds again | |
        | `node_joined` | | |
        | `became_voter` | also after `lost_vote` | |
        | `lost_vote` | the node [stayed away](../guides/change-nodes.md#when-a-node-stays-away) | |
        | `node_removed` | | |

        The list begins with the starts of the nodes that were running, and with the election of their leader. These have no cause.
      required: [type, time, node, raft_id]
      properties:
        type:
          type: string
          enum: [leader_elected, node_started, node_stopped, node_unreachable, node_reachable, node_joined, became_voter, lost_vote,
            node_removed]
        time: {$ref: '#/components/schemas/Time', description: 'For a start or an election, by the clock of that node.'}
        term: {type: integer, format: int64}
        node: {type: string}
        raft_id: {type: string}
        cause: {type: string, enum: [transferred, lost, after_stop, after_crash]}
        reason: {type: string}
        version: {type: string}
        last_seen: {$ref: '#/components/schemas/Time', description: 'When the node, or its previous process, last responded.'}
        previous_leader: {type: string}
        previous_version: {type: string}
    InitClusterRequest:
      type: object
      properties:
        force: {type: boolean, description: 'Form a cluster even if a node has seen another one, which may have data.'}
    InitClusterResponse:
      type: object
      required: [id, voters]
      properties:
        id: {type: string}
        voters: {type: array, items: {type: string}}
    TransferRequest:
      type: object
      properties:
        to: {type: string, minLength: 1, description: The name or the Raft ID of a voter. Omit it to let the leader choose.}
    TransferResponse:
      type: object
      required: [leader]
      properties:
        leader: {type: string}
    RemoveNodeResponse:
      type: object
      required: [id, raft_id]
      properties:
        id: {type: string}
        raft_id: {type: string}
    RestoreResponse:
      type: object
      required: [index, instances, services]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        instances: {type: integer}
        services: {type: integer}
        rollouts_disabled:
          type: array
          items: {$ref: '#/components/schemas/Name'}
          description: >-
            The services that had automatic rollouts in the snapshot, and have none now. A restore disables them only if it keeps the
            service's split, or while the cluster has a node of version 0.1.

    CertificateRequest:
      type: object
      required: [service, csr]
      properties:
        service: {$ref: '#/components/schemas/Name', description: 'Without `:` and `/`.'}
        csr:
          type: string
          description: >-
            A PEM-encoded certificate request. Only its key is used: ECDSA, Ed25519, or RSA with 2048 to 4096 bits. The request is rejected
            if it contains alternative names that the certificate would not include.
    IssuedCertificate:
      type: object
      required: [chain, roots, expires_at]
      properties:
        chain: {type: string, description: 'The certificate and its intermediates, in PEM format.'}
        roots: {type: string, description: 'All CAs that services trust, in PEM format.'}
        expires_at: {$ref: '#/components/schemas/Time'}
    Access:
      type: object
      properties:
        allow: {type: array, maxItems: 256, items: {type: string}, description: 'Identities, and prefixes followed by `*`. At most 4 KiB together.'}
        enforce: {type: boolean, description: Refuse all other callers.}
    ListenerReport:
      type: object
      description: >-
        The callers that have connected to an instance. Replaces the previous report. The report is dropped unless the sender has the
        `identity` permission on the service and the instance has this registration ID.
      required: [service, id]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
        period: {$ref: '#/components/schemas/Duration', description: The period for which the list is complete. At most 24h.}
        callers: {type: array, maxItems: 256, items: {$ref: '#/components/schemas/SeenCaller'}}
    SeenCaller:
      type: object
      description: Has either a name or an address.
      properties:
        name: {$ref: '#/components/schemas/Name', description: Its identity.}
        address: {type: string, description: The IP address of a caller without TLS.}
        age: {$ref: '#/components/schemas/Duration', description: The time since the caller last had a connection. Absent if it is 0.}
        refused: {type: boolean, description: Every instance that has seen the caller refused its last connection. Absent if false.}
    Verdict:
      type: string
      enum: [allowed, would_be_refused, refused]
    CallerAccess:
      allOf:
        - $ref: '#/components/schemas/SeenCaller'
        - type: object
          required: [access]
          properties:
            access: {$ref: '#/components/schemas/Verdict'}
    ServiceAccess:
      allOf:
        - $ref: '#/components/schemas/Access'
        - type: object
          required: [service, callers, period, without_identity, not_reported, missing_nodes]
          properties:
            service: {$ref: '#/components/schemas/Name'}
            callers: {type: array, items: {$ref: '#/components/schemas/CallerAccess'}}
            period: {$ref: '#/components/schemas/Duration', description: The shortest period for which any instance has a complete list of its callers.}
            without_identity: {type: array, items: {type: string}, description: The healthy instances that have no identity.}
            expired: {type: array, items: {type: string}, description: The instances with an identity and an expired lease. They may follow older rules.}
            exposed: {type: array, items: {type: string}, description: The instances whose application also listens on the network. Their metadata `muster.exposed` says where.}
            not_reported: {type: array, items: {type: string}, description: The healthy instances with an identity that have no recent report.}
            missing_nodes: {$ref: '#/components/schemas/MissingNodes'}

    Permissions:
      type: object
      description: A new token must have at least one of `read`, `write`, `identity`, `metrics`, `backup` and `operator`.
      properties:
        read: {$ref: '#/components/schemas/Patterns', description: Discover and watch these services.}
        write: {$ref: '#/components/schemas/Patterns', description: Change the instances of these services. Includes `read`.}
        identity: {$ref: '#/components/schemas/Patterns', description: Get certificates for these services. Missing if it is empty.}
        checks: {type: boolean, description: Register checks that the nodes run.}
        metrics: {type: boolean, description: Read the metrics and the events of the cluster.}
        backup: {type: boolean, description: Save snapshots.}
        operator: {type: boolean, description: Includes all other permissions.}
    Patterns:
      type: array
      items: {type: string, description: 'The name of a service, a prefix such as `pay*`, or `*`.'}
    Me:
      type: object
      required: [name, permissions]
      properties:
        name: {type: string}
        identity: {type: string, description: The token or the certificate in a secure cluster.}
        permissions: {$ref: '#/components/schemas/Permissions', description: Includes implied permissions.}
    TokenID: {type: string, pattern: '^[0-9a-f]{16}$', description: The first digits of the SHA-256 of the secret.}
    Token:
      type: object
      description: >-
        Both times come from the clock of the node that received the request to create the token. If that clock is wrong, the token expires
        correspondingly early or late.
      required: [id, name, permissions, created_at]
      properties:
        id: {$ref: '#/components/schemas/TokenID'}
        name: {$ref: '#/components/schemas/Name'}
        permissions: {$ref: '#/components/schemas/Permissions'}
        created_at: {$ref: '#/components/schemas/Time'}
        expires_at: {$ref: '#/components/schemas/Time', description: Absent if the token does not expire.}
    CreateTokenRequest:
      type: object
      required: [name, permissions]
      properties:
        name:
          $ref: '#/components/schemas/Name'
          description: Identifies the client. Tokens with the same name share idempotency keys and watches.
        permissions: {$ref: '#/components/schemas/Permissions', description: '`read` and `write` may have 256 patterns each.'}
        expires_in: {$ref: '#/components/schemas/Duration', description: At most 100 years. By default the token does not expire.}
    CreatedToken:
      allOf:
        - $ref: '#/components/schemas/Token'
        - type: object
          required: [secret]
          properties:
            secret: {type: string}
    TokenList:
      type: object
      required: [tokens]
      properties:
        tokens: {type: array, items: {$ref: '#/components/schemas/Token'}}
