// Exercises hiredis, with its default options: pipelines, binary values, transactions, errors, blocking calls and
// Pub/Sub.
//
// Arguments: the nodes, HOST:PORT. The client uses the first, and cross-checks through the last. Exits non-zero at the first check that
// fails.

#include <hiredis/hiredis.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static redisContext *dial(const char *node)
{
    const char *colon = strrchr(node, ':');
    char *host = strndup(node, (size_t)(colon - node));
    struct timeval patience = {20, 0};
    redisContext *c = redisConnectWithTimeout(host, atoi(colon + 1), patience);
    free(host);
    if (c == NULL || c->err || redisSetTimeout(c, patience) != REDIS_OK) {
        fprintf(stderr, "%s: %s\n", node, c ? c->errstr : "no memory");
        exit(1);
    }
    return c;
}

// want exits unless a reply has the given type, text and number. It frees the reply.
static void want(redisContext *c, const char *what, void *got, int type, const char *text, long long number)
{
    redisReply *r = got;
    if (r == NULL) {
        fprintf(stderr, "%s: %s\n", what, c->errstr);
        exit(1);
    }
    long long count = r->type == REDIS_REPLY_ARRAY ? (long long)r->elements : r->integer;
    if (r->type != type || (text && strncmp(r->str, text, strlen(text)) != 0) || (!text && count != number)) {
        fprintf(stderr, "%s: type %d, text %s, number %lld\n", what, r->type, r->str ? r->str : "none", count);
        exit(1);
    }
    freeReplyObject(r);
}

static void *next(redisContext *c)
{
    void *reply = NULL;
    return redisGetReply(c, &reply) == REDIS_OK ? reply : NULL;
}

static void ok(const char *check)
{
    printf("ok %s\n", check);
    fflush(stdout);
}

int main(int argc, char **argv)
{
    redisContext *c = dial(argv[1]), *other = dial(argv[argc - 1]);

    for (int i = 1; i <= 5000; i++)
        redisAppendCommand(c, "INCR hiredis:n");
    for (int i = 1; i <= 5000; i++)
        want(c, "INCR", next(c), REDIS_REPLY_INTEGER, NULL, i);
    ok("a pipeline of 5000 commands");

    const char value[] = "a\0b\r\n$-1\r\n";
    want(c, "SET", redisCommand(c, "SET hiredis:b %b", value, sizeof value), REDIS_REPLY_STATUS, "OK", 0);
    redisReply *r = redisCommand(other, "GET hiredis:b");
    if (r == NULL || r->len != sizeof value || memcmp(r->str, value, sizeof value) != 0) {
        fprintf(stderr, "a binary value has changed\n");
        return 1;
    }
    freeReplyObject(r);
    ok("a binary value");

    want(c, "MULTI", redisCommand(c, "MULTI"), REDIS_REPLY_STATUS, "OK", 0);
    want(c, "LPUSH", redisCommand(c, "LPUSH hiredis:l a b"), REDIS_REPLY_STATUS, "QUEUED", 0);
    want(c, "LRANGE", redisCommand(c, "LRANGE hiredis:l 0 -1"), REDIS_REPLY_STATUS, "QUEUED", 0);
    r = redisCommand(c, "EXEC");
    if (r == NULL || r->elements != 2 || r->element[1]->elements != 2 || strcmp(r->element[1]->element[0]->str, "b") != 0) {
        fprintf(stderr, "EXEC has another reply\n");
        return 1;
    }
    freeReplyObject(r);
    want(c, "INCR of a list", redisCommand(c, "INCR hiredis:l"), REDIS_REPLY_ERROR, "WRONGTYPE", 0);
    want(c, "an unknown command", redisCommand(c, "NOSUCH x"), REDIS_REPLY_ERROR, "ERR unknown command", 0);
    ok("a transaction, and errors");

    redisAppendCommand(c, "BLPOP hiredis:q 10");
    int sent = 0;
    while (!sent)
        redisBufferWrite(c, &sent);
    want(other, "RPUSH", redisCommand(other, "RPUSH hiredis:q x"), REDIS_REPLY_INTEGER, NULL, 1);
    want(c, "BLPOP", next(c), REDIS_REPLY_ARRAY, NULL, 2);
    ok("a blocking call");

    want(c, "SUBSCRIBE", redisCommand(c, "SUBSCRIBE hiredis:c"), REDIS_REPLY_ARRAY, NULL, 3);
    want(other, "PUBLISH", redisCommand(other, "PUBLISH hiredis:c hello"), REDIS_REPLY_INTEGER, NULL, 1);
    r = next(c);
    if (r == NULL || r->elements != 3 || strcmp(r->element[2]->str, "hello") != 0) {
        fprintf(stderr, "the message did not come\n");
        return 1;
    }
    freeReplyObject(r);
    want(c, "UNSUBSCRIBE", redisCommand(c, "UNSUBSCRIBE hiredis:c"), REDIS_REPLY_ARRAY, NULL, 3);
    want(c, "PING", redisCommand(c, "PING"), REDIS_REPLY_STATUS, "PONG", 0);
    ok("a subscription");

    redisFree(c);
    redisFree(other);
    return 0;
}
