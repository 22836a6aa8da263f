<?php
// Doctrine DBAL over PDO: migrations from the comparison of schemas, introspection, and queries with its types.
require "Doctrine/DBAL/autoload.php";

use Doctrine\DBAL\{ArrayParameterType, DriverManager, Schema\Schema};

function step(string $name, callable $work): void
{
    try {
        echo "$name: ", json_encode($work(), JSON_PRETTY_PRINT), "\n";
    } catch (Throwable $error) {
        echo "$name: FAILED ", json_encode($error->getMessage()), "\n";
    }
}

function schema(bool $isLater): Schema
{
    $schema = new Schema([], [], $GLOBALS["db"]->createSchemaManager()->createSchemaConfig());
    $sites = $schema->createTable("sites")->setComment("places");
    $sites->addColumn("id", $isLater ? "bigint" : "integer", ["autoincrement" => true]);
    $sites->addColumn("name", "string", ["length" => $isLater ? 60 : 30, "default" => "it's", "comment" => "on the door"]);
    $sites->addColumn("about", "json", ["notnull" => false, "platformOptions" => ["jsonb" => $isLater]]);
    $sites->addColumn("is_open", "boolean", ["default" => !$isLater]);
    $sites->addColumn("token", "guid", ["notnull" => false]);
    $sites->addColumn("photo", "blob", ["notnull" => false]);
    $sites->addColumn("size", "smallint", ["default" => -1, "notnull" => !$isLater]);
    $sites->setPrimaryKey(["id"])->addUniqueIndex(["name"], $isLater ? "one_name" : "names");
    $readings = $schema->createTable("readings");
    $readings->addColumn("site", "integer");
    $readings->addColumn("time", "datetimetz_immutable", ["default" => "CURRENT_TIMESTAMP"]);
    $readings->addColumn("value", "decimal", ["precision" => $isLater ? 10 : 8, "scale" => 2, "default" => "0"]);
    $readings->setPrimaryKey(["site", "time"])->addIndex(["value"], "high", [], ["where" => "(site > 0)"]);
    $readings->addForeignKeyConstraint("sites", ["site"], ["id"], ["onDelete" => $isLater ? "CASCADE" : "RESTRICT"]);
    $schema->createSequence("tickets", $isLater ? 10 : 1);
    return $schema;
}

$db = DriverManager::getConnection(["driver" => "pdo_pgsql", "dbname" => getenv("PGDATABASE"), "user" => getenv("PGUSER")]);
$db->setNestTransactionsWithSavepoints(true);
$schemas = $db->createSchemaManager();
$changes = fn (bool $isLater) => $schemas->createComparator()
    ->compareSchemas($schemas->introspectSchema(), schema($isLater))->toSaveSql($db->getDatabasePlatform());
$migrate = fn (bool $isLater) => $db->transactional(fn () => array_map(fn ($sql) => [$db->executeStatement($sql), $sql][1], $changes($isLater)));

step("migrate", fn () => $migrate(false));
step("unchanged", fn () => $changes(false));
step("insert", fn () => [$db->insert("sites", ["about" => ["a" => 1], "is_open" => false, "photo" => "\0\xff"], ["json", "boolean", "blob"]), $db->lastInsertId()]);
foreach ([1, 2, 3] as $day) {
    step("reading", fn () => $db->insert("readings", ["site" => 1, "time" => new DateTimeImmutable("2024-01-0{$day}Z"), "value" => $day * 1.5], ["time" => "datetimetz_immutable"]));
}
step("change", fn () => $migrate(true));
step("unchanged again", fn () => $changes(true));
step("introspection", function () use ($db, $schemas) {
    $statements = $db->getDatabasePlatform()->getCreateTablesSQL($schemas->listTables());
    return [sort($statements), $statements];
});
step("builder", fn () => $db->createQueryBuilder()->select("name", "about", "sum(value)")->from("sites", "s")
    ->join("s", "readings", "r", "site = id")->where("id IN (:ids)")->setParameter("ids", [1, 2], ArrayParameterType::INTEGER)
    ->groupBy("id")->setMaxResults(5)->fetchAllAssociative());
step("blob", fn () => bin2hex(stream_get_contents($db->fetchOne("SELECT photo FROM sites WHERE is_open = ?", [false], ["boolean"]))));
step("dates", fn () => $db->fetchFirstColumn("SELECT {$db->getDatabasePlatform()->getDateAddDaysExpression('time', '?')} FROM readings ORDER BY 1", [2]));
step("metadata", fn () => array_diff_key($db->getNativeConnection()->query("SELECT name FROM sites")->getColumnMeta(0), ["pgsql:table_oid" => 0]));
step("savepoint", fn () => $db->transactional(function ($db) {
    try {
        $db->transactional(fn () => $db->insert("readings", ["site" => 9]));
    } catch (Doctrine\DBAL\Exception $error) {
        return [$error::class, $db->delete("sites", ["id" => 1]), $db->fetchOne("SELECT count(*) FROM readings")];
    }
}));
step("drop", fn () => [$schemas->dropSchemaObjects(schema(true)), $schemas->listTableNames()]);
