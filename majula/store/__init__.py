"""Stores: queues and logs that keep messages until programs have handled them.

A store is four functions, `@store.NAME.append`, `.fetch`, `.settle` and `.forget`. So routing, deadlines, transports and scopes
are those of calls. In reading order:

    functions    the arguments and results of the four functions
    message_operations  the routes that call them, and the operations of a log's followers
    operations   the operations of operators; it exports the names of the two modules above
    log_pages    what followers get of a log
    settings     what the configuration says of one store
    engine       what an engine does: it keeps messages, and the progress of each consumer
    attempts     which deliveries of a message count against it
    records      the limits of messages, and dead letters
    schedules    which due times of a schedule get a job; `cron` finds those times
    health       findings of a store whose engine answers: failing requests, a full queue, deleted messages
    attendance   whether any worker attends to a queue while its jobs are due
    offers       whether several nodes may offer one store
    tables       the engine `sqlite`: it stores, shows and deletes messages; `message_rows` finds them, `clock` is its time
    consumers    how it delivers and settles them; `progress` is one consumer, `waiting` has delays and retries
    shares       how it divides a fetch among retries, delayed and new messages
    workers      what it allows each worker, and which worker it holds back; `worker_ids` tells workers apart on any engine
    deaths       the workers that have fallen silent before their first success
    job_states   what it tells a `peek` about the jobs of a queue
    recent_ids   how it knows a repeated append
    receipts     how it names a delivery
    scans        how it reads a log for followers; `cursors` are their places, and `topic_index` finds their messages
    erasure      how it erases messages of a log
    database     its transactions; `file` is the format and its damage, `lineage` tells its write-ahead log from another
    backup       a copy of the file while the store runs
    closed_file  the file of a store that is removed, or has changed its engine
    salvage      what a damaged file still has
    streams      the engine `nats`: how a store looks in JetStream; `unread` counts what the servers have deleted
    nats_messages  a record as a NATS message; `nats_attempts` is what a node knows of its deliveries
"""
