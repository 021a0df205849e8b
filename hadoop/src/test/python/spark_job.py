"""A local job of Spark that has the volume `demo` as its storage."""

from pyspark.sql import SparkSession, functions

spark = SparkSession.builder.getOrCreate()
table = "farshore://demo/lake/sales"
sales = spark.range(30_000, numPartitions=4).withColumn("city", functions.col("id") % 3)
sales.limit(5).write.partitionBy("city").parquet(table)
sales.write.mode("overwrite").partitionBy("city").parquet(table)
sales.where("id < 3").write.mode("append").partitionBy("city").parquet(table)
counts = spark.read.parquet(table).where("city > 0").groupBy("city").count().orderBy("city")
counts.coalesce(1).write.csv("farshore://demo/lake/counts")

# A stream keeps its checkpoints through Hadoop's other interface, FileContext.
stream = spark.readStream.schema("city long, count long").csv("farshore://demo/lake/counts").writeStream
stream.trigger(availableNow=True).option("checkpointLocation", "farshore://demo/lake/checkpoint").format("json").start(
    "farshore://demo/lake/streamed"
).awaitTermination()
print(spark.read.json("farshore://demo/lake/streamed").orderBy("city").toJSON().collect())
